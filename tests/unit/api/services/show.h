// Writes the result of a call and an expected error in the same way, so that tests can compare
// them.
#pragma once

#include <grpcpp/support/status.h>

#include <string>

#include "absl/status/status.h"
#include "base/status.h"
#include "server/api/rpc/errors.h"

namespace kv::api {

inline std::string Show(const grpc::Status& status) {
  if (status.ok()) return "OK";
  return absl::StatusCodeToString(static_cast<absl::StatusCode>(status.error_code())) + ": " +
         status.error_message();
}
inline std::string Show(EtcdError error) { return Describe(ToStatus(error)); }

}  // namespace kv::api
