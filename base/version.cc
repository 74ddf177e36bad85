#include "base/version.h"

namespace kv::api {

constinit const std::string_view kKvdVersion = KVD_VERSION;
constinit const std::string_view kCommit = KVD_COMMIT;
constinit const std::string_view kArchitecture = KVD_ARCHITECTURE;

}  // namespace kv::api
