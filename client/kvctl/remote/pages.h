// Reads and deletes arbitrarily large ranges by splitting them into several requests.
#pragma once

#include <cstdint>
#include <optional>

#include "absl/status/statusor.h"
#include "client/cpp/range_reader.h"
#include "client/kvctl/cli/progress_line.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

// A RangeReader with a progress bar and user-facing error messages.
class Pages : private client::RangeReader {
 public:
  using RangeReader::RangeReader, RangeReader::ends_page, RangeReader::revision, RangeReader::total;

  absl::StatusOr<const mvccpb::KeyValue*> Next();
  // Enables the progress bar, which appears only on a terminal.
  void ShowProgress() { progress_.emplace(); }

 private:
  uint64_t read_ = 0;
  std::optional<ProgressLine> progress_;
};

// Deletes a range in batches, because the server limits how many keys a request may delete. Each
// batch has its own revision, and the response counts the keys of all batches. If a batch fails,
// its result is returned and earlier batches stay deleted.
client::CallResult<etcdserverpb::DeleteRangeResponse> DeleteInParts(
    client::RpcClient* client, const etcdserverpb::DeleteRangeRequest& request,
    const client::CallOptions& call);

}  // namespace kv::kvctl
