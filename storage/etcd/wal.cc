#include "storage/etcd/wal.h"

#include <fmt/ranges.h>
#include <google/protobuf/util/json_util.h>

#include <algorithm>
#include <map>

#include "base/entry.h"
#include "base/status.h"
#include "proto/etcd/wal.pb.h"

namespace kv {
namespace {

constexpr uint64_t kWalRecordBytesMax = uint64_t{256} << 20;
constexpr size_t kPatternBytesMax = 32;

class WalReader {
 public:
  absl::Status ReadSnapshot(rocksdb::Env* env, const std::string& path) {
    ASSIGN_OR_RETURN(const auto bytes, ReadFile(env, path, kWalRecordBytesMax));
    etcdwal::SnapshotFile file;
    const bool intact = bytes && file.ParseFromString(*bytes) &&
                        Crc32c(file.data()) == file.crc() && snapshot_.ParseFromString(file.data());
    return intact ? absl::OkStatus() : absl::DataLossError(path + " is corrupt");
  }

  absl::Status ReadSegment(rocksdb::Env* env, const std::string& path) {
    InputFile file(env, path);
    while (true) {
      ASSIGN_OR_RETURN(const std::string head, file.Take(sizeof(uint64_t)));
      const uint64_t frame = ByteReader(head).U64();
      // etcd preallocates the file, so zeros mark the end of the records.
      if (frame == 0) return absl::OkStatus();
      // The low 56 bits of the frame are the record size, and the next 3 bits are the padding size.
      const uint64_t size = frame << 8 >> 8;
      const uint64_t padded = size + (frame >> 56 & 7);
      ASSIGN_OR_RETURN(const std::string bytes, file.Take(std::min(padded, kWalRecordBytesMax)));
      etcdwal::Record record;
      if (bytes.size() != padded || !record.ParseFromArray(bytes.data(), static_cast<int>(size)) ||
          !AddRecord(record)) {
        return DataLoss("{} is corrupt after entry {}", path, log_.last_index);
      }
    }
  }

  absl::StatusOr<EtcdLog> Finish(const std::string& wal_dir) {
    const etcdwal::Snapshot::Metadata& base = snapshot_.metadata();
    if (log_.last_index == 0 || first_index_ > base.index() + 1) {
      return DataLoss("the write-ahead log in {} is missing or incomplete", wal_dir);
    }
    log_.last_write = std::max(log_.last_write, base.index());
    log_.members.insert(base.members().voters().begin(), base.members().voters().end());
    log_.members.insert(base.members().learners().begin(), base.members().learners().end());
    for (const auto& [index, change] : changes_) {
      if (index <= base.index() || change.type() == etcdwal::MemberChange::UPDATE) continue;
      if (change.type() != etcdwal::MemberChange::REMOVE) {
        log_.members.insert(change.member_id());
      } else if (index <= state_.commit()) {
        log_.members.erase(change.member_id());
      }
    }
    // A log fresh from `etcdutl snapshot restore` is in term 1 and has only membership changes, all
    // covered by a snapshot. A new cluster's log starts the same way, but has no snapshot.
    if (state_.term() == 1 && changes_.size() == log_.last_index &&
        base.index() == log_.last_index) {
      log_.restored_initial_cluster = ListOfAddedMembers();
    }
    return log_;
  }

 private:
  bool AddRecord(const etcdwal::Record& record) {
    // etcd chains its checksums across WAL files and may have deleted the earlier files, so the
    // first checksum can't be verified.
    if (record.type() == etcdwal::Record::CHECKSUM && crc_ == 0) crc_ = record.crc();
    crc_ = Crc32c(record.data(), crc_);
    if (!record.has_type() || crc_ != record.crc()) return false;
    if (record.type() == etcdwal::Record::ENTRY) return AddEntry(record.data());
    if (record.type() == etcdwal::Record::HARD_STATE) return state_.ParseFromString(record.data());
    if (record.type() != etcdwal::Record::METADATA) return true;
    etcdwal::Metadata metadata;
    if (!metadata.ParseFromString(record.data())) return false;
    log_.member_id = metadata.member_id();
    return true;
  }

  bool AddEntry(const std::string& bytes) {
    etcdwal::Entry entry;
    // Type 0 is a normal entry, and type 1 is a membership change.
    if (!entry.ParseFromString(bytes) || entry.index() == 0 || entry.type() > 1) return false;
    const uint64_t index = entry.index();
    const bool starts_new_run = index > log_.last_index + 1 || index < first_index_;
    if (starts_new_run) first_index_ = index;
    // As in Raft, an entry overwrites any previously read entries at or after its index.
    log_.last_index = index;
    log_.last_write = std::min(log_.last_write, index - 1);
    changes_.erase(changes_.lower_bound(index), changes_.end());
    const bool is_member_change = entry.type() == 1;
    if (is_member_change) return changes_[index].ParseFromString(entry.data());
    etcdwal::Request request;
    if (!request.ParseFromString(entry.data())) return false;
    // etcdwal::Request declares only the requests that change no data, so treat any other field as
    // a possible write.
    if (!request.has_v2() && !request.unknown_fields().empty()) log_.last_write = index;
    return true;
  }

  std::string ListOfAddedMembers() const {
    google::protobuf::util::JsonParseOptions options;
    options.ignore_unknown_fields = true;
    std::vector<std::string> list;
    for (const auto& [index, change] : changes_) {
      etcdwal::Member member;
      if (!google::protobuf::util::JsonStringToMessage(change.member(), &member, options).ok()) {
        return "";
      }
      for (const std::string& url : member.peer_urls()) list.push_back(member.name() + "=" + url);
    }
    return fmt::format("{}", fmt::join(list, ","));
  }

  EtcdLog log_;
  uint32_t crc_ = 0;
  uint64_t first_index_ = 1;  // From this index on, the log has no gap.
  etcdwal::HardState state_;
  etcdwal::Snapshot snapshot_;
  std::map<uint64_t, etcdwal::MemberChange> changes_;  // Keyed by log index.
};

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
      if (last != field.end() && std::string_view(last + 1, field.end()).starts_with("/1")) {
        return true;
      }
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

absl::StatusOr<EtcdLog> ReadEtcdLog(rocksdb::Env* env, const std::string& wal_dir,
                                    const std::string& snap_dir) {
  WalReader reader;
  ASSIGN_OR_RETURN(const auto snapshots, FilesWithSuffix(env, snap_dir, ".snap"));
  if (!snapshots.empty()) RETURN_IF_ERROR(reader.ReadSnapshot(env, snapshots.back()));
  ASSIGN_OR_RETURN(const auto segments, FilesWithSuffix(env, wal_dir, ".wal"));
  for (const std::string& path : segments) RETURN_IF_ERROR(reader.ReadSegment(env, path));
  return reader.Finish(wal_dir);
}

absl::StatusOr<std::vector<std::string>> FilesWithSuffix(rocksdb::Env* env,
                                                         const std::string& folder,
                                                         std::string_view suffix) {
  std::vector<std::string> paths;
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, folder));
  if (!exists) return paths;
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, folder));
  for (const std::string& name : names) {
    if (name.ends_with(suffix)) paths.push_back(fmt::format("{}/{}", folder, name));
  }
  return paths;
}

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
