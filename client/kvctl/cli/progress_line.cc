#include "client/kvctl/cli/progress_line.h"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>

#include "client/kvctl/cli/signals.h"
#include "client/kvctl/cli/terminal.h"

namespace kv::kvctl {
namespace {

std::atomic<bool> line_is_drawn = false;  // Shared by all ProgressLine objects.

}  // namespace

std::string ProgressBar(uint64_t done, uint64_t total) {
  constexpr size_t kCells = 30;
  const double part =
      std::min(static_cast<double>(done) / static_cast<double>(std::max<uint64_t>(total, 1)), 1.0);
  const auto full = static_cast<size_t>(part * kCells);
  return fmt::format("{:3.0f}% [{}{}]", part * 100, std::string(full, '='),
                     std::string(kCells - full, ' '));
}

ProgressLine::ProgressLine() : visible_(SupportsColour(STDERR_FILENO)) {}

void ProgressLine::Show(std::string_view text) {
  const auto now = std::chrono::steady_clock::now();
  if (!visible_ || now - drawn_at_ < std::chrono::milliseconds(100)) return;
  line_is_drawn = true;
  drawn_at_ = now;
  fmt::print(stderr, "\r\033[K{}", text);
}

void ProgressLine::Clear() {
  if (line_is_drawn.exchange(false)) fmt::print(stderr, "\r\033[K");
}

std::function<absl::Status(std::string_view, uint64_t, uint64_t)> ProgressLine::Reporter() {
  return [this](std::string_view step, uint64_t done, uint64_t total) {
    if (Interrupted()) return absl::CancelledError(fmt::format("interrupted while {}", step));
    Show(fmt::format("{} {}", ProgressBar(done, total), step));
    return absl::OkStatus();
  };
}

}  // namespace kv::kvctl
