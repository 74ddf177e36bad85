# Named objects in a directory or in S3 (README.md).
kv_module(storage_objects COLD
  SRCS aws.cc file_store.cc object_store.cc s3_store.cc retrier.cc
  DEPS kv_base kv_http_client nlohmann_json::nlohmann_json pugixml::pugixml absl::status absl::statusor absl::time fmt::fmt)
