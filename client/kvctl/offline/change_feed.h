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

  // The events of the next revisions, each revision complete. No events if there were none within
  // `patience`. Fails as status() does. One thread.
  absl::StatusOr<etcdserverpb::WatchResponse> Next(absl::Duration timeout);
  // OK while the watch runs. Aborted: it has lost its connection, or a compaction has overtaken it.
  absl::Status status();

 private:
  ChangeFeed(client::Client* client, etcdserverpb::WatchCreateRequest request, Descriptor file);
  absl::Status Fill();

  client::Watcher watcher_;
  const Descriptor file_;

  std::mutex mutex_;  // Guards the file and the next three.
  int64_t read_ = 0;
  int64_t written_ = 0;
  absl::Status end_;  // Why nothing more is written.
  std::condition_variable changed_;

  std::jthread thread_;  // Last member, so that it ends first.
};

}  // namespace kv::kvctl
