// What all methods of kvd.v1.KV share: the checks before a request, and the identities of writes.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>

#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/kv/command.h"

namespace kv::api {

using WriteResult = kvd::internal::WriteResult;

// Thread-safe. It outlives every call.
class NativeContext {
 public:
  explicit NativeContext(const CommonParts& parts) : parts_(parts) {}

  // Fails if this member is a learner or has lost its leader.
  absl::Status CheckServes() const;
  // Also fails before cluster version 5. Until then, a request may reach a member that would ignore
  // a lease, a fence or an identity, so clients must not get any.
  Task<> CheckServesVersion5(const Call& call) const;

  // The cluster ID for responses, which is 0 before cluster version 5.
  uint64_t cluster_id() const;
  // Fails with `code` if a request names a cluster, and it is not this one.
  absl::Status CheckCluster(uint64_t named, absl::StatusCode code) const;

  Task<kvd::v1::OpenSessionResponse> OpenSession(const Call& call,
                                                 kvd::v1::OpenSessionRequest request);
  // Decodes the identity of a write, and fails if its session is from another cluster. `checksum`
  // is that of the request, and must be the same in all attempts of the write.
  absl::StatusOr<WriteIdentity> IdentityOf(const kvd::v1::WriteId& id, uint32_t checksum) const;
  // Returns a callback for the reply to a write. If the write has an identity and was turned away
  // for a lasting reason, the callback first looks for the result of an earlier attempt.
  Done<WriteResult> OrEarlierResult(const Call& call, const WriteIdentity& identity,
                                    Done<WriteResult> done) const;

 private:
  Task<WriteResult> FindEarlierResult(Call call, WriteIdentity identity, absl::Status error) const;

  const CommonParts parts_;
  mutable std::atomic<bool> has_version_5_ = false;  // The version never decreases.
};

}  // namespace kv::api
