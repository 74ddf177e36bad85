// Reads and deletes ranges of any size with several requests.
#pragma once

#include <cstdint>
#include <optional>

#include "absl/status/statusor.h"
#include "client/kvctl/output/progress_line.h"
#include "client/range_reader.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

// A RangeReader with a progress bar. The messages of its errors are for the user.
class Pages : private client::RangeReader {
 public:
  using RangeReader::RangeReader, RangeReader::ends_page, RangeReader::revision, RangeReader::total;

  absl::StatusOr<const mvccpb::KeyValue*> Next();
  // From now on, shows on a terminal how many keys are read.
  void ShowProgress() { progress_.emplace(); }

 private:
  uint64_t read_ = 0;
  std::optional<ProgressLine> progress_;
};

// Deletes a range with several requests, each at a revision of its own, because a server refuses to
// delete too many keys at once. The response counts all deleted keys. On failure the answer is that
// of the request that failed; the parts before it stay deleted.
client::CallResult<etcdserverpb::DeleteRangeResponse> DeleteInParts(
    client::RpcClient* client, const etcdserverpb::DeleteRangeRequest& request,
    const client::CallOptions& call);

}  // namespace kv::kvctl
