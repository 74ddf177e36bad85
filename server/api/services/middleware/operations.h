// The keys and leases that a request reads or changes, for logs and statistics. Omits values.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "storage/mvcc/keys.h"

namespace google::protobuf {
class Descriptor;
class Message;
}  // namespace google::protobuf

namespace kv::api {

// One access to keys or to a lease. Its strings point into the request, which must outlive it.
struct Operation {
  enum class Kind { kRead, kCompare, kPut, kDelete, kGrant, kRevoke };
  Kind kind = Kind::kRead;
  std::string_view key = {};
  std::string_view range_end = {};  // Has the same meaning as in etcd's requests.
  bool prefix = false;              // The operation covers all keys that begin with `key`.
  int64_t lease = 0;
  // "success" or "failure" if the operation is in that branch of the outermost transaction.
  std::string_view branch = {};

  bool writes() const { return kind >= Kind::kPut; }
  KeyRange range() const;
};
using Operations = std::vector<Operation>;

// Returns the function that lists the operations of this type of request, or null if such
// requests access no keys or leases.
using ListOperations = void (*)(const google::protobuf::Message& request, Operations& operations);
ListOperations OperationsOf(const google::protobuf::Descriptor* type);

}  // namespace kv::api
