// Reads and writes the key versions, leases and users in the database file of etcd 3.4 to 3.7. Only
// this code and summary.cc know etcd's buckets and row encodings (see README.md). The functions
// block.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "storage/etcd/bolt.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/quotas.h"
#include "storage/mvcc/users.h"

namespace kv {

// Everything in an etcd file except the key versions. kLeasesMax and kUsersBytesMax bound its size.
struct EtcdMetadata {
  Revision revision = 1;
  Revision compacted = -1;
  std::vector<Lease> leases = {};  // Sorted by ID, with IDs compared as unsigned numbers.
  Users users = {};
  Quotas quotas = {};  // Only a file that kvd wrote has them. Their usage is not stored.
};

class EtcdReader {
 public:
  // Returns nullopt if the file is not a bbolt file. Errors come from BoltReader.
  static absl::StatusOr<std::optional<EtcdReader>> Open(rocksdb::Env* env, const std::string& path);

  // Calls `visit` for each key version in revision order, including tombstones and versions that
  // compaction has not removed yet. `visit` may move from the record.
  using Visitor = absl::FunctionRef<absl::Status(std::string_view key, KeyRecord& record)>;
  absl::Status VisitVersions(Visitor visit);
  // Must be called after VisitVersions, because the revision comes from the last row.
  absl::StatusOr<EtcdMetadata> ReadMetadata();
  // The names of the alarms that were active, such as "NOSPACE".
  absl::StatusOr<std::vector<std::string>> ReadAlarms();
  // The hex SHA-256 of the keys, leases, users, quotas and compacted revision. Unlike the file's
  // checksum, it is the same on every machine where etcdutl has restored the same backup.
  absl::StatusOr<std::string> ContentSha256();

  // The compacted revision, or -1 if etcd never compacted.
  Revision compacted() const { return compacted_; }
  // The index of the last entry of etcd's log that the file is known to contain.
  uint64_t applied() const { return applied_; }
  // The first uncompacted revision for which VisitVersions found no row. An intact file has no gap.
  std::optional<Revision> gap() const { return gap_; }
  uint64_t bytes() const { return bolt_.bytes(); }

 private:
  EtcdReader(BoltReader bolt, std::string path) : bolt_(std::move(bolt)), path_(std::move(path)) {}
  absl::Status ReadLeases(std::vector<Lease>& leases);
  absl::Status ReadQuotaLimits(Quotas& quotas);
  absl::Status ReadUsers(Users& users);
  absl::Status ReadRoles(Users& users, uint64_t& bytes);
  absl::Status CountUsersBytes(uint64_t& bytes, uint64_t more) const;

  BoltReader bolt_;
  std::string path_;
  Revision compacted_ = -1;
  uint64_t applied_ = 0;
  Revision last_row_ = 1;
  std::optional<Revision> gap_;
};

// The storage version that EtcdWriter declares. It is 3.6 because etcd 3.6 rejects 3.7 files.
inline constexpr std::string_view kWrittenStorageVersion = "3.6.0";

// Encodes the file that `etcdctl snapshot save` would write, for etcdutl 3.6 and 3.7. The file is
// the result of Finish, followed by all results of TakePages. The caller appends the checksum.
class EtcdWriter {
 public:
  // Versions must be added in revision order and must include their values.
  void Add(std::string_view key, const RecordView& record);
  std::string Finish(const EtcdMetadata& metadata);
  std::string TakePages() { return bolt_.TakePages(); }

 private:
  void WriteUsers(const Users& users);
  void WriteQuotaLimits(const Quotas& quotas);

  BoltWriter bolt_;
  Revision last_row_ = 1;
};

}  // namespace kv
