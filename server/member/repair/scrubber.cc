#include "server/member/repair/scrubber.h"

#include <algorithm>
#include <utility>

namespace kv::repair {

Scrubber::Scrubber(Runtime& runtime, absl::Duration interval, Databases databases)
    : runtime_(runtime),
      interval_(interval),
      databases_(std::move(databases)),
      loop_(runtime.NewSequence("scrubber")) {}

void Scrubber::Start(PassEnded ended) {
  loop_->Post([this, ended = std::move(ended)] {
    ended_ = ended;
    ++starts_;
    After(kStartDelay, [this] { Begin(/*first=*/true); });
  });
}

// Runs `task` after `delay`, unless Start is called again in the meantime.
void Scrubber::After(absl::Duration delay, std::function<void()> task) {
  loop_->PostAfter(std::max(delay, absl::ZeroDuration()),
                   [this, start = starts_, task = std::move(task)] {
                     if (start == starts_) task();
                   });
}

void Scrubber::Begin(bool first) {
  begun_ = runtime_.Uptime();
  result_ = absl::OkStatus();
  parts_.clear();
  uint64_t bytes = 1;  // Starts at 1 to avoid dividing by zero.
  for (const std::shared_ptr<const Database>& database : databases_()) {
    absl::StatusOr<std::unique_ptr<ScrubPass>> part = database->Scrub();
    result_.Update(part.status());
    if (!part.ok()) continue;
    parts_.push_back(*std::move(part));
    bytes += parts_.back()->bytes_left();
  }
  seconds_per_byte_ = absl::ToDoubleSeconds(interval_) / static_cast<double>(bytes);
  if (first) seconds_per_byte_ = std::min(seconds_per_byte_, 1.0 / kFirstPassBytesPerSecond);
  Step();
}

void Scrubber::Step() {
  const absl::Duration now = runtime_.Uptime();
  std::erase_if(parts_, [](const auto& part) { return part->bytes_left() == 0; });
  if (parts_.empty()) {
    ended_(result_);
    return After(begun_ + interval_ - now, [this] { Begin(/*first=*/false); });
  }
  ScrubPass& part = *parts_.front();
  const uint64_t before = part.bytes_left();
  result_.Update(part.Step());
  const auto bytes = static_cast<double>(before - std::min(before, part.bytes_left()));
  // Pause in proportion to the bytes just read, minus the time that reading them took.
  After(now + absl::Seconds(bytes * seconds_per_byte_) - runtime_.Uptime(), [this] { Step(); });
}

}  // namespace kv::repair
