// Builds a snapshot directory from the versions, leases and users of another store.
//
// The builder owns the database in that directory until Finish. Apart from the leases and key
// counts, its memory use is independent of the state's size. Not thread-safe, and all functions
// block. After an error, the directory must be discarded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/users.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

class StateBuilder {
 public:
  // Begins with an empty state. `path` must not exist.
  static absl::StatusOr<StateBuilder> Create(rocksdb::Env* env, const std::string& path);
  // Reopens the snapshot in `path` for changes. It is not a valid snapshot again until Finish.
  static absl::StatusOr<StateBuilder> Open(rocksdb::Env* env, const std::string& path);

  Revision revision() const { return batch_->revision(); }
  Revision compacted() const { return batch_->compacted(); }
  // Commits what was added, and returns the store for reading.
  absl::StatusOr<const Mvcc*> Read();

  absl::Status Add(std::string_view key, KeyRecord record);  // See Batch::Import.
  void RaiseRevision(Revision revision) { batch_->RaiseRevision(revision); }
  // Sets the compacted revision, but never lowers it. Older versions that are added afterwards get
  // no history rows. The compacted revision may be ahead of revision() until Finish.
  void SetCompacted(Revision revision) { batch_->SetCompacted(std::max(revision, compacted())); }
  // Deletes one batch of compacted history, as the member would after startup. Returns whether more
  // remains. compacted() must not be ahead of revision().
  absl::StatusOr<bool> CompactStep();
  absl::Status ReplaceLeases(const std::vector<Lease>& leases);
  void SetUsers(const Users& users);
  // Call it after adding the keys. As for a new quota, the leader measures the bytes in use later.
  absl::Status SetQuotas(const Quotas& limits);

  // Makes the snapshot complete and durable. The builder must not be used afterwards.
  absl::StatusOr<SnapshotFileHeader> Finish(Checksums checksums);

 private:
  static absl::StatusOr<StateBuilder> Start(rocksdb::Env* env, const std::string& path,
                                            bool create);
  absl::Status Commit();

  rocksdb::Env* env_ = nullptr;
  std::string path_;
  std::shared_ptr<Mvcc> store_;
  std::unique_ptr<Batch> batch_;  // The batch refers to store_, so it must be destroyed first.
  // A Bloom filter of the added keys, with one hash function. It lets Add skip the database lookup
  // for a new key, which is the common case.
  std::vector<bool> used_hashes_;
};

}  // namespace kv
