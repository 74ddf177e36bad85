kv_module(entry SRCS entry.cc DEPS PkgConfig::isal)
kv_module(base
  SRCS file.cc member_list.cc owned_path.cc quoting.cc secret_key.cc sha256.cc socket_address.cc text.cc
       url.cc version.cc byte_size.cc text_file.cc
  DEPS OpenSSL::Crypto absl::status absl::statusor absl::strings absl::time fmt::fmt)
target_link_libraries(kv_base PRIVATE PkgConfig::utf8proc)
kv_module(command_line COLD SRCS flags/flags.cc DEPS fmt::fmt)
kv_module(http_client COLD
  SRCS http_client.cc
  DEPS PkgConfig::curl absl::status absl::statusor absl::strings absl::time fmt::fmt)
kv_module(keyed_hash SRCS keyed_hash.cc DEPS PkgConfig::sodium)
kv_module(password_hash SRCS password_hash.cc DEPS PkgConfig::xcrypt)
kv_module(x509 COLD
  SRCS x509/certificates.cc x509/chain.cc x509/issue.cc x509/names.cc
  DEPS kv_base OpenSSL::SSL absl::strings absl::time)
kv_module(yaml SRCS yaml.cc DEPS kv_base nlohmann_json::nlohmann_json yaml-cpp::yaml-cpp)
add_subdirectory(runtime)

# The commit for --version. A build outside git, such as the Dockerfile's, gets its commit from the
# environment variable KVD_COMMIT.
set(commit "$ENV{KVD_COMMIT}")
if(NOT commit AND EXISTS ${PROJECT_SOURCE_DIR}/.git)
  execute_process(
    COMMAND git describe --always --abbrev=12 --exclude=* --dirty=-modified
    WORKING_DIRECTORY ${PROJECT_SOURCE_DIR} OUTPUT_VARIABLE commit OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
endif()
if(NOT commit)
  set(commit unknown)
endif()
string(REPLACE x86_64 amd64 architecture ${CMAKE_SYSTEM_PROCESSOR})
string(REPLACE aarch64 arm64 architecture ${architecture})
set_property(SOURCE version.cc PROPERTY COMPILE_DEFINITIONS
  KVD_VERSION="${PROJECT_VERSION}" KVD_COMMIT="${commit}" KVD_ARCHITECTURE="${architecture}")
