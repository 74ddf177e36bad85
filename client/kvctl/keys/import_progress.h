// Tracks the progress of an import and checkpoints it to a file, so that it can be resumed.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "base/fnv.h"

namespace kv::kvctl {

// The checkpoint in the progress file: all lines up to and including `line` have been imported.
// `sum` is a checksum of those lines, which detects changes to the input file.
struct Progress {
  uint64_t line = 0;
  uint64_t cluster_id = 0;
  uint64_t sum = Fnv1a("");
  friend bool operator==(const Progress&, const Progress&) = default;
};

// Tracks which lines are imported. Lines are read in order and acknowledged in any order.
class ImportedLines {
 public:
  explicit ImportedLines(const Progress& start) : progress_(start) {}
  void Read(std::string_view line);   // Takes the next line, without its newline.
  void Acknowledge(uint64_t number);  // Marks line `number` (1-based) as imported.
  const Progress& progress() const { return progress_; }

 private:
  struct Ahead {
    uint64_t sum = 0;  // Checksum of all lines up to this one.
    bool acknowledged = false;
  };

  Progress progress_;
  // The lines that were read after the checkpoint. The first one is always unacknowledged.
  std::deque<Ahead> ahead_;
};

// Returns nullopt if the file does not exist, and InvalidArgument if it is not a progress file.
absl::StatusOr<std::optional<Progress>> LoadProgress(const std::string& path);
// Replaces the file atomically: after a crash it has the old content or the new one.
absl::Status SaveProgress(const std::string& path, const Progress& progress);

}  // namespace kv::kvctl
