// Implements etcdserverpb.KV, which reads and writes keys.
//
// A write is validated and then proposed in its original encoding, and the state machine's reply
// becomes the response. A linearizable read first waits for a read index. Small cached results are
// returned on the current thread, and all other reads go to the ReadScheduler.
#pragma once

#include <string>
#include "proto/etcd/rpc.pb.h"
#include "server/api/limits/quota_reporter.h"
#include "server/api/limits/read_scheduler.h"
#include "server/api/limits/space_guard.h"
#include "server/api/limits/throttle.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/common/waiting_calls.h"
#include "storage/mvcc/key_record.h"

namespace kv::api {

// How the command of a kvd.v1 write differs from that of etcd's API.
struct WriteMode {
  bool ttl_puts = false;    // The `lease` of each put is a TTL in seconds (0 for none).
  bool needs_log = false;   // A dry run can't produce the reply, which is a WriteResult.
  std::string fields = {};  // Encoded fields of the Command that need cluster version 5.
};

// The result of KvService::ReadKey.
struct KeyRead {
  std::string key;
  KeyRecordPtr record;    // Null if the key does not exist.
  Revision revision = 0;  // The newest revision at the time of the read.

  size_t response_bytes() const { return key.size() + (record ? record->value.size() : 0); }
};

class KvService {
 public:
  struct Parts : CommonParts {
    KvBackend& backend;
    Metrics& metrics;
    ReadScheduler& reads;
    SpaceGuard& space;
    QuotaReporter& quotas;
    WaitingCalls& waiting;
    ClusterMonitor* monitor;  // If null, large deletions are rejected.
  };
  explicit KvService(const Parts& parts) : parts_(parts) {}

  void Range(const Call& call, etcdserverpb::RangeRequest request,
             Done<Encoded<etcdserverpb::RangeResponse>> done);
  // Like Range for a single key and without filters, for a caller that encodes its own response.
  void ReadKey(const Call& call, etcdserverpb::RangeRequest request, Done<KeyRead> done);
  void Put(const Call& call, Received<etcdserverpb::PutRequest> request,
           Done<Encoded<etcdserverpb::PutResponse>> done);
  void DeleteRange(const Call& call, Received<etcdserverpb::DeleteRangeRequest> request,
                   Done<Encoded<etcdserverpb::DeleteRangeResponse>> done);
  void Txn(const Call& call, Received<etcdserverpb::TxnRequest> request,
           Done<Encoded<etcdserverpb::TxnResponse>> done);
  // Put, DeleteRange and Txn with a WriteMode.
  void Write(const Call& call, Received<etcdserverpb::PutRequest> request, WriteMode mode,
             Done<Encoded<etcdserverpb::PutResponse>> done);
  void Write(const Call& call, Received<etcdserverpb::DeleteRangeRequest> request, WriteMode mode,
             Done<Encoded<etcdserverpb::DeleteRangeResponse>> done);
  void Write(const Call& call, Received<etcdserverpb::TxnRequest> request, WriteMode mode,
             Done<Encoded<etcdserverpb::TxnResponse>> done);
  void Compact(const Call& call, Received<etcdserverpb::CompactionRequest> request,
               Done<Encoded<etcdserverpb::CompactionResponse>> done);
  void RangeStream(const Call& call, etcdserverpb::RangeRequest request,
                   Writer<etcdserverpb::RangeStreamResponse>* writer);
  // Streams the result of a validated request in pages. Defined in page_stream.h.
  template <typename Response, typename Shape>
  Task<> SendPages(const Call& call, etcdserverpb::RangeRequest request, Shape shape,
                   Writer<Response>* writer, bool with_leases = false);

 private:
  // Handles a write that failed the permission check, possibly against stale state. Catches up with
  // the leader and checks again, then either rejects the write or retries it.
  template <typename Request, typename Response>
  void RejectOrRetry(const Call& call, Received<Request> request, WriteMode mode,
                     Done<Response> done);

  const Parts parts_;
  Throttle throttle_;
};

}  // namespace kv::api
