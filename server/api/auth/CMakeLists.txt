# Authentication: passwords and tokens. The permissions of users are in server/kv.
kv_module(auth
  SRCS tokens.cc
  COLD_SRCS jwt.cc passwords.cc secrets.cc service_accounts.cc users_file.cc
  DEPS kv_kv kv_tls kv_password_hash OpenSSL::Crypto absl::strings
       nlohmann_json::nlohmann_json spdlog::spdlog yaml-cpp::yaml-cpp)
