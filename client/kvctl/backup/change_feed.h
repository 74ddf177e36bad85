// Buffers every change to a store from a given revision onward, for a reader that may be slow.
//
// A background thread drains a watch into an unlinked file, so that compaction cannot overtake the
// watch. The file is truncated whenever the reader catches up.
//
// The watch never reconnects, because the store may have been restored from a backup while the
// connection was down. Clients can't detect that: etcd keeps its cluster ID and reuses revisions.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <memory>
#include <mutex>
#include <string>
#include <thread>

#include "absl/status/statusor.h"
#include "base/descriptor.h"
#include "client/cpp/watcher.h"

namespace kv::kvctl {

class ChangeFeed {
 public:
  // Starts watching at revision `first`. The buffer file is created at `path` and unlinked at once.
  // `client` must outlive the feed.
  static absl::StatusOr<std::unique_ptr<ChangeFeed>> Open(client::RpcClient* client, int64_t first,
                                                          const std::string& path);
  ~ChangeFeed();

  // Returns the next batch of events, which never splits a revision, or an empty response after
  // `timeout`. Fails if status() is an error. Only one thread may call it.
  absl::StatusOr<etcdserverpb::WatchResponse> Next(absl::Duration timeout);
  // Returns OK while the watch runs, and Aborted after a lost connection or a compaction.
  absl::Status status();

 private:
  ChangeFeed(client::RpcClient* client, etcdserverpb::WatchCreateRequest request, Descriptor file);
  absl::Status Fill();

  client::Watcher watcher_;
  const Descriptor file_;

  std::mutex mutex_;  // Guards the file and the next three fields.
  int64_t read_ = 0;
  int64_t written_ = 0;
  absl::Status end_;  // The error that ended Fill(), or OK while it runs.
  std::condition_variable changed_;

  std::jthread thread_;  // Declared last, so that it is joined first.
};

}  // namespace kv::kvctl
