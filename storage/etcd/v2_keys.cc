#include "storage/etcd/v2_keys.h"

#include <fmt/format.h>

#include <algorithm>
#include <string_view>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/etcd/wal.h"

namespace kv {
namespace {

constexpr size_t kPatternBytesMax = 32;

// Whether the JSON of a v2 store contains a key that a client wrote. etcd keeps client keys under
// the path /1, and its own under /0.
bool HasV2Node(std::string_view bytes) { return bytes.find(R"({"Path":"/1/)") != bytes.npos; }

// Whether raw WAL bytes contain a v2 PUT or POST to a path under /1. The patterns match an encoded
// protobuf request: field 2 (the method), followed by the tag of field 3 (the path).
bool HasV2Write(std::string_view bytes) {
  for (const std::string_view method : {"\x12\x03PUT\x1a", "\x12\x04POST\x1a"}) {
    for (size_t at = bytes.find(method); at != bytes.npos; at = bytes.find(method, at + 1)) {
      const std::string_view field = bytes.substr(at + method.size());
      // Skip the varint length that precedes the path.
      const auto last = std::ranges::find_if(field, [](char byte) { return (byte & 0x80) == 0; });
      if (last != field.end() && std::string_view(last + 1, field.end()).starts_with("/1"))
        return true;
    }
  }
  return false;
}

absl::StatusOr<bool> FileMatches(rocksdb::Env* env, const std::string& path,
                                 bool (*matches)(std::string_view)) {
  InputFile file(env, path);
  std::string window;
  while (!matches(window)) {
    ASSIGN_OR_RETURN(const std::string piece, file.Next());
    if (piece.empty()) return false;
    // Keep the end of the previous piece, because a match may span two pieces.
    window.erase(0, window.size() - std::min(window.size(), kPatternBytesMax));
    window += piece;
  }
  return true;
}

}  // namespace

absl::StatusOr<bool> HasV2Keys(rocksdb::Env* env, const std::string& snap_dir,
                               const std::string& wal_dir) {
  bool found = false;
  ASSIGN_OR_RETURN(const auto snapshots, FilesWithSuffix(env, snap_dir, ".snap"));
  if (!snapshots.empty()) {
    ASSIGN_OR_RETURN(found, FileMatches(env, snapshots.back(), HasV2Node));
  }
  if (found) return true;
  ASSIGN_OR_RETURN(const auto logs, FilesWithSuffix(env, wal_dir, ".wal"));
  if (logs.empty()) return NotFound("its write-ahead log is not in {}", wal_dir);
  for (size_t i = 0; !found && i < logs.size(); ++i) {
    ASSIGN_OR_RETURN(found, FileMatches(env, logs[i], HasV2Write));
  }
  return found;
}

std::optional<std::string> WarningAboutV2Keys(rocksdb::Env* env, const std::string& database) {
  if (!database.ends_with("snap/db")) return std::nullopt;
  const std::string snap_dir = ParentDirectory(database);
  const absl::StatusOr<bool> found = HasV2Keys(env, snap_dir, ParentDirectory(snap_dir) + "/wal");
  if (found.ok() && !*found) return std::nullopt;
  return fmt::format(
      "{}. Such keys are not restored because kvd supports only the v3 API. If a client still "
      "needs them, keep etcd and its data directory. etcd 3.4 or 3.5 with --enable-v2 lists them "
      "at /v2/keys?recursive=true",
      found.ok() ? "clients have written keys to this etcd with the v2 API"
                 : fmt::format("cannot check whether this etcd has v2 API keys: {}",
                               Message(found.status())));
}

}  // namespace kv
