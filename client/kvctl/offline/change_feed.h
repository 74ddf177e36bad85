// All changes of a store from a revision on, for a reader that may be busy for a long time.
//
// A thread takes the changes from a watch at once, so that no compaction of the store overtakes it.
// It queues them in a file without a name. The file is emptied whenever the reader has caught up.
//
// The watch does not reconnect. The store may have been restored from a backup meanwhile, and
// nothing would show it: etcd keeps its cluster ID then, and uses the same revisions again.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <memory>
#include <mutex>
#include <string>
#include <thread>

#include "absl/status/statusor.h"
#include "base/descriptor.h"
#include "client/watcher.h"

namespace kv::kvctl {

class ChangeFeed {
 public:
  // `client` must outlive the feed. `path` is the name of the queue's file while it is created.
  static absl::StatusOr<std::unique_ptr<ChangeFeed>> Open(client::Client* client, int64_t first,
                                                          const std::string& path);
  ~ChangeFeed();

  // Returns the events of the next complete revisions, or no events after `timeout`. Fails if
  // status() is an error. Only one thread may call it.
  absl::StatusOr<etcdserverpb::WatchResponse> Next(absl::Duration timeout);
  // Returns OK while the watch runs, and Aborted after a lost connection or a compaction.
  absl::Status status();

 private:
  ChangeFeed(client::Client* client, etcdserverpb::WatchCreateRequest request, Descriptor file);
  absl::Status Fill();

  client::Watcher watcher_;
  const Descriptor file_;

  std::mutex mutex_;  // Guards the file and the next three fields.
  int64_t read_ = 0;
  int64_t written_ = 0;
  absl::Status end_;  // Why nothing more is written.
  std::condition_variable changed_;

  std::jthread thread_;  // The thread comes last, so that it is joined first.
};

}  // namespace kv::kvctl
