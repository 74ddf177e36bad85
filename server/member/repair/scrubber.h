// Scrubber continuously reads all files of a member's databases, to detect corruption before a
// client or a snapshot needs the data. The databases report any corruption themselves, through
// DatabaseOptions::on_corruption.
//
// Each pass is spread evenly over the interval, except that the first is faster so that a member
// that restarts often still completes one. Thread-safe; the reads run on a separate sequence.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "storage/db/database.h"

namespace kv::repair {

class Scrubber {
 public:
  // Returns the current databases. The scrubber holds them only briefly.
  using Databases = std::function<std::vector<std::shared_ptr<const Database>>()>;
  // Called on the scrubber's sequence after each pass, with the first error or OK.
  using PassEnded = std::function<void(const absl::Status&)>;

  static constexpr absl::Duration kStartDelay = absl::Seconds(1);
  // The first pass reads at least this fast.
  static constexpr uint64_t kFirstPassBytesPerSecond = uint64_t{4} << 20;

  Scrubber(Runtime& runtime, absl::Duration interval, Databases databases);

  // Abandons the current pass, and begins a fast first pass after kStartDelay.
  void Start(PassEnded ended);

 private:
  void Begin(bool first);
  void Step();
  void After(absl::Duration delay, std::function<void()> task);

  Runtime& runtime_;
  const absl::Duration interval_;
  const Databases databases_;

  // Only the loop uses these fields.
  PassEnded ended_;
  uint64_t starts_ = 0;
  std::vector<std::unique_ptr<ScrubPass>> parts_;
  absl::Status result_;
  absl::Duration begun_;
  double seconds_per_byte_ = 0;
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::repair
