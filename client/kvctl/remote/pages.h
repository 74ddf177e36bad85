// Reads and deletes ranges of any size with several requests.
#pragma once

#include <cstdint>
#include <optional>

#include "absl/status/statusor.h"
#include "client/kvctl/output/progress_line.h"
#include "client/rpc_client.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

// Reads a range page by page. All pairs are read at the same revision and come in key order. Only
// one page is in memory: about 1 MiB. It can be as large as the server's largest response if the
// values of a page are much larger than those of the page before.
class Pages {
 public:
  // `client` must outlive this object. The limit of the request applies to all pages together
  // (0: no limit). Revision 0 means the latest revision when the first page is read.
  Pages(client::RpcClient* client, etcdserverpb::RangeRequest request, client::CallOptions call);

  // The next pair, valid until the next call; nullptr at the end. The message of an error is for
  // the user.
  absl::StatusOr<const mvccpb::KeyValue*> Next();

  bool ends_page() const { return at_ == page_.kvs_size(); }  // If true, Next may block.
  // From now on, shows on a terminal how many keys are read.
  void ShowProgress() { progress_.emplace(); }

  // The revision and the total are known after the first call of Next.
  int64_t revision() const { return request_.revision(); }
  int64_t total() const { return total_; }  // Keys in the whole range, regardless of the limit.

 private:
  client::Answer<etcdserverpb::RangeResponse> RequestPage();
  absl::Status LoadPage();

  client::RpcClient* const client_;
  etcdserverpb::RangeRequest request_;
  const client::CallOptions call_;
  etcdserverpb::RangeResponse page_;
  int at_ = 0;    // Index of the next pair in page_.
  int64_t left_;  // Pairs until the limit is reached.
  int64_t page_keys_ = 100;
  int64_t total_ = 0;
  int64_t read_ = 0;
  std::optional<ProgressLine> progress_;
  bool first_ = true;
  bool more_ = true;
};

// Deletes a range with several requests, each at a revision of its own, because a server refuses to
// delete too many keys at once. The response counts all deleted keys. On failure the answer is that
// of the request that failed; the parts before it stay deleted.
client::Answer<etcdserverpb::DeleteRangeResponse> DeleteInParts(
    client::RpcClient* client, const etcdserverpb::DeleteRangeRequest& request,
    const client::CallOptions& call);

}  // namespace kv::kvctl
