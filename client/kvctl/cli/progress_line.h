// A progress indicator on stderr for long-running commands. It is drawn only on a terminal, and is
// erased when the object is destroyed. The class is not thread-safe.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "absl/status/status.h"

namespace kv::kvctl {

// Returns a bar such as " 40% [====      ]".
std::string ProgressBar(uint64_t done, uint64_t total);

class ProgressLine {
 public:
  ProgressLine();
  ~ProgressLine() { Clear(); }
  ProgressLine(const ProgressLine&) = delete;
  ProgressLine& operator=(const ProgressLine&) = delete;

  bool visible() const { return visible_; }
  void Show(std::string_view text);  // Draws at most ten times a second.
  static void Clear();               // Thread-safe. Called by Print, Warn and Fail.
  // Returns a progress callback that draws a bar, and fails with Cancelled after an interrupt. This
  // object must outlive the callback.
  std::function<absl::Status(std::string_view step, uint64_t done, uint64_t total)> Reporter();

 private:
  const bool visible_;
  std::chrono::steady_clock::time_point drawn_at_;
};

}  // namespace kv::kvctl
