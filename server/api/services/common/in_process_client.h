// An in-process client of this member's KV and lease services, on which locks and elections are
// built. It sends only requests that an external client could send too.
//
// A failed request returns its original error message with the code Unknown, as in etcd.
// Thread-safe; never blocks.
#pragma once

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "base/text.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/kv/kv_service.h"
#include "server/api/services/lease/lease_service.h"

namespace kv::api {

class InProcessClient {
 public:
  InProcessClient(KvService* kv, LeaseService* lease) : kv_(kv), lease_(lease) {}

  Task<etcdserverpb::RangeResponse> Range(const Call& call, etcdserverpb::RangeRequest request);
  Task<etcdserverpb::TxnResponse> Txn(const Call& call, etcdserverpb::TxnRequest request);
  Task<etcdserverpb::DeleteRangeResponse> Delete(const Call& call,
                                                 etcdserverpb::DeleteRangeRequest request);
  // Returns `lease`, or if that is 0, the ID of a new 60-second lease that is never renewed.
  Task<int64_t> EnsureLease(const Call& call, int64_t lease);

 private:
  KvService* const kv_;
  LeaseService* const lease_;
};

// Returns an error with the code Unknown and the text that a client would get for `status`.
absl::Status AsUnknown(const absl::Status& status);
// Gives an error from AsUnknown its code back.
absl::Status WithOriginalCode(const absl::Status& error);

// Returns "NAME/", the prefix of the keys of a lock or an election.
std::string PrefixOf(const std::string& name);
// Returns a request for the oldest key under the prefix.
etcdserverpb::RangeRequest OldestUnder(const std::string& prefix);
// Returns a request for the newest key under the prefix that is older than `revision`.
etcdserverpb::RangeRequest NewestBefore(const std::string& prefix, Revision revision);
// Returns a transaction that tests create_revision == `revision`. 0 matches a missing key.
etcdserverpb::TxnRequest IfCreatedAt(const std::string& key, Revision revision);
// Like IfCreatedAt, but compares mod_revision.
etcdserverpb::TxnRequest IfPutAt(const std::string& key, Revision revision);

}  // namespace kv::api
