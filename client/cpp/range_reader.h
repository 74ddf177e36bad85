// Reads a range of any size with several requests.
#pragma once

#include "client/cpp/rpc_client.h"

namespace kv::client {

// Reads a range page by page, in key order and at a single revision. Only one page is in memory at
// a time. Pages are about 1 MiB, but one can reach the server's response limit if its values are
// much larger than those on the previous page.
class RangeReader {
 public:
  // `client` must outlive this object. The limit of the request applies to all pages together
  // (0: no limit). Revision 0 means the latest revision when the first page is read.
  RangeReader(RpcClient* client, pb::RangeRequest request, CallOptions call,
              int64_t first_page_keys = 100);

  // The next pair, valid until the next call; nullptr at the end.
  absl::StatusOr<const mvccpb::KeyValue*> Next();

  // Whether the current page is used up, in which case Next may block to fetch another.
  bool ends_page() const { return next_index_ == page_.kvs_size(); }
  bool on_last_page() const { return !more_; }

  // These three are valid after the first call to Next.
  uint64_t cluster_id() const { return page_.header().cluster_id(); }
  int64_t revision() const { return request_.revision(); }
  int64_t total() const { return total_; }  // Keys in the whole range, regardless of the limit.

 private:
  CallResult<pb::RangeResponse> RequestPage();
  absl::Status LoadPage();

  RpcClient* const client_;
  pb::RangeRequest request_;
  const CallOptions call_;
  ClusterIdGuard cluster_;
  pb::RangeResponse page_;
  int next_index_ = 0;  // Index of the next pair in page_.
  int64_t pairs_left_;  // How many more pairs the limit allows.
  int64_t keys_per_page_;
  int64_t total_ = 0;
  bool on_first_page_ = true;
  bool more_ = true;
};

}  // namespace kv::client
