#include "server/api/services/lock/key_watch.h"

#include <optional>
#include <utility>

#include "server/api/rpc/errors.h"

namespace kv::api {
namespace {

class KeyWatch final : public WatchSink {
 public:
  KeyWatch(WatchHub* hub, std::shared_ptr<KeyListener> listener)
      : hub_(hub), listener_(std::move(listener)) {}

  // Must be called before the watcher is created.
  void OpenedAs(WatchHub::StreamId id) { id_ = id; }

  bool full() const override { return listener_->full(); }
  bool HasRoom(size_t bytes) const override { return listener_->HasRoom(bytes); }

  void OnEvents(const WatchEvents& batch) override {
    for (const SharedEvent* event : batch.events) {
      if (closed_) return;
      if (!listener_->OnEvent(batch.revision, *event)) Close();
    }
  }
  void Refused(WatchRejection refusal, Revision) override {
    if (refusal == WatchRejection::kCompacted) return Lose(absl::OkStatus());
    Lose(ToStatus(refusal == WatchRejection::kTooMany ? Error::kTooManyRequests
                                                      : Error::kPermissionDenied));
  }
  void Compacted(int64_t, Revision) override { Lose(absl::OkStatus()); }
  void Failed(int64_t, const absl::Status& status) override { Lose(status); }
  void Canceled(int64_t, Revision) override {}
  void Created(int64_t, Revision) override {}
  void Progress(std::optional<int64_t>, Revision) override {}
  void Handled() override {}

 private:
  void Lose(absl::Status why) {
    if (closed_) return;
    Close();
    listener_->OnLost(std::move(why));
  }
  void Close() {
    closed_ = true;
    hub_->Close(id_);
  }

  WatchHub* const hub_;
  const std::shared_ptr<KeyListener> listener_;
  WatchHub::StreamId id_ = 0;  // Constant after OpenedAs.
  bool closed_ = false;        // Only the hub's loop uses this flag.
};

}  // namespace

WatchHub::StreamId WatchKeys(WatchHub* hub, const Principal& principal, WatchSpec spec,
                             std::shared_ptr<KeyListener> listener) {
  const auto watch = std::make_shared<KeyWatch>(hub, std::move(listener));
  const WatchHub::StreamId id = hub->Open(watch, absl::InfiniteDuration(), principal);
  watch->OpenedAs(id);
  hub->CreateWatcher(id, std::move(spec));
  return id;
}

}  // namespace kv::api
