# Authentication: passwords and tokens. The permissions of users are in server/kv.
kv_module(api_auth
  SRCS tokens.cc
  COLD_SRCS jwt.cc passwords.cc secrets.cc service_accounts.cc users_file.cc
  DEPS kv_kv kv_net_http kv_base kv_base_runtime kv_password_hash kv_proto kv_storage kv_x509 kv_yaml
       nlohmann_json::nlohmann_json OpenSSL::Crypto)
