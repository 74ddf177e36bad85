#include "client/kvctl/backup/change_feed.h"

#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <utility>

#include "base/owned_path.h"
#include "base/status.h"
#include "client/kvctl/files/owner_env.h"
#include "client/kvctl/remote/requests.h"
#include "storage/disk/files.h"

namespace kv::kvctl {
namespace {

absl::Status QueueError(std::string_view action) {
  return InternalError("cannot {} the change queue in the data directory: {}", action,
                       std::strerror(errno));
}

absl::Status WhyEnded(const absl::Status& watch) {
  if (absl::IsOutOfRange(watch)) {
    return absl::AbortedError("the source compacted changes before they were received");
  }
  if (absl::IsUnavailable(watch)) {
    return absl::AbortedError("the connection to the source was lost");
  }
  return watch;
}

// Calls pread or pwrite until the whole buffer is transferred, and advances `offset`.
template <typename Call>
bool Transfer(Call call, int file, std::string& bytes, int64_t& offset) {
  for (size_t done = 0; done < bytes.size();) {
    const ssize_t count = call(file, bytes.data() + done, bytes.size() - done, offset);
    if (count <= 0) return false;
    done += static_cast<size_t>(count);
    offset += count;
  }
  return true;
}

}  // namespace

absl::StatusOr<std::unique_ptr<ChangeFeed>> ChangeFeed::Open(client::RpcClient* client,
                                                             int64_t first,
                                                             const std::string& path) {
  const OwnedPath owned(path);
  Descriptor file(owned.Call([](const char* name) { return CreateExclusively(name, 0600); }));
  if (file.get() < 0 || owned.Call(unlink) != 0) return QueueError("create");
  auto request = PrefixRequest<etcdserverpb::WatchCreateRequest>("");
  request.set_start_revision(first);
  request.set_fragment(true);
  return std::unique_ptr<ChangeFeed>(new ChangeFeed(client, std::move(request), std::move(file)));
}

ChangeFeed::ChangeFeed(client::RpcClient* client, etcdserverpb::WatchCreateRequest request,
                       Descriptor file)
    : watcher_(client, std::move(request), client::Watcher::Reconnect::kNo),
      file_(std::move(file)),
      thread_([this] {
        absl::Status end = Fill();
        const std::lock_guard lock(mutex_);
        end_ = std::move(end);
        changed_.notify_one();
      }) {}

ChangeFeed::~ChangeFeed() { watcher_.Cancel(); }

// Queues the responses of the watch until it fails, and returns the error.
absl::Status ChangeFeed::Fill() {
  while (const std::optional<etcdserverpb::WatchResponse> response = watcher_.Next()) {
    if (response->canceled()) return WhyEnded(watcher_.status());
    std::string frame;
    PutBytes(frame, response->SerializeAsString());
    const std::lock_guard lock(mutex_);
    int64_t end = written_;
    if (!Transfer(pwrite, file_.get(), frame, end)) return QueueError("write");
    written_ = end;
    changed_.notify_one();
  }
  return absl::CancelledError("the watch has ended");
}

absl::Status ChangeFeed::status() {
  const std::lock_guard lock(mutex_);
  return end_;
}

absl::StatusOr<etcdserverpb::WatchResponse> ChangeFeed::Next(absl::Duration timeout) {
  std::unique_lock lock(mutex_);
  changed_.wait_for(lock, absl::ToChronoNanoseconds(timeout),
                    [this] { return read_ < written_ || !end_.ok(); });
  RETURN_IF_ERROR(end_);
  etcdserverpb::WatchResponse response;
  if (read_ == written_) return response;
  // Each record in the file is a 32-bit length followed by a serialized response.
  std::string bytes(sizeof(uint32_t), '\0');
  if (!Transfer(pread, file_.get(), bytes, read_)) return QueueError("read");
  bytes.resize(ByteReader(bytes).U32());
  if (!Transfer(pread, file_.get(), bytes, read_)) return QueueError("read");
  // The reader has caught up, so reclaim the disk space.
  if (read_ == written_) {
    read_ = written_ = 0;
    if (ftruncate(file_.get(), 0) != 0) return QueueError("truncate");
  }
  lock.unlock();
  if (!response.ParseFromString(bytes)) return QueueError("parse");
  return response;
}

}  // namespace kv::kvctl
