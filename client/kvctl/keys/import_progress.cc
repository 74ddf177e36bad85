#include "client/kvctl/keys/import_progress.h"

#include <fmt/format.h>

#include <filesystem>
#include <sstream>

#include "base/file.h"
#include "base/status.h"
#include "client/kvctl/files/owner_env.h"

namespace kv::kvctl {
namespace {

std::string ProgressText(const Progress& progress) {
  return fmt::format("{}\ncluster {:x}\nsum {:x}\n", progress.line, progress.cluster_id,
                     progress.sum);
}

}  // namespace

void ImportedLines::Read(std::string_view line) {
  const uint64_t before = ahead_.empty() ? progress_.sum : ahead_.back().sum;
  ahead_.push_back({.sum = Fnv1a("\n", Fnv1a(line, before))});
}

void ImportedLines::Acknowledge(uint64_t number) {
  if (number <= progress_.line) return;
  ahead_[number - progress_.line - 1].acknowledged = true;
  // Advance the checkpoint up to the first line that is still unacknowledged.
  while (!ahead_.empty() && ahead_.front().acknowledged) {
    ++progress_.line;
    progress_.sum = ahead_.front().sum;
    ahead_.pop_front();
  }
}

absl::StatusOr<std::optional<Progress>> LoadProgress(const std::string& path) {
  std::error_code error;
  if (!std::filesystem::exists(path, error)) {
    if (error) return absl::DataLossError(path + ": " + error.message());
    return std::optional<Progress>();
  }
  const absl::StatusOr<std::string> text = ReadWholeFile(path);
  if (!text.ok()) return absl::DataLossError(text.status().message());
  Progress progress;
  std::string word;
  std::istringstream(*text) >> progress.line >> word >> std::hex >> progress.cluster_id >> word >>
      progress.sum;
  // Validate the file by checking that the parsed values format back to exactly the same text.
  if (*text != ProgressText(progress)) {
    return InvalidArgument(path + " is not an import progress file; remove it to start over");
  }
  return std::optional<Progress>(progress);
}

absl::Status SaveProgress(const std::string& path, const Progress& progress) {
  return WriteAsOwner(path, ProgressText(progress), /*create_parents=*/false);
}

}  // namespace kv::kvctl
