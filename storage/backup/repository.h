// The continuous backup of one cluster in an object store: reads, writes and lists its objects.
//
// A Repository only accesses its own cluster's folder. It is stateless, thread-safe and cheap to
// copy, and all functions block. DataLoss means that the object named in the error is missing or
// corrupt; other errors come from ObjectStore and Keyring.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "storage/backup/format.h"
#include "storage/backup/sealing.h"
#include "storage/objects/object_store.h"

namespace kv::backup {

// Lists the IDs of the backups in the store. If a cluster's history has forked, each branch has its
// own ID and is called a timeline (base/timeline_id.h).
//
// A folder without objects is no backup. That check costs requests, so it is skipped for the IDs
// for which `skip_check` returns true.
absl::StatusOr<std::vector<uint64_t>> ListClusters(
    ObjectStore& store, const std::function<bool(uint64_t)>& skip_check = {});
std::string DescribeFork(const std::vector<uint64_t>& timelines);

class Repository {
 public:
  using Warn = std::function<void(const std::string&)>;
  // `store` must outlive this object. `warn` is called for each listed object whose name is not in
  // the backup format, and may be empty.
  Repository(ObjectStore* store, uint64_t cluster_id, Keyring keys, Warn warn = {});
  // Opens the existing backup of `cluster_id`. If that is 0, it opens the backup of the cluster
  // `default_id`, provided that it hasn't forked, or else the only backup in the store.
  static absl::StatusOr<Repository> Find(ObjectStore* store, uint64_t cluster_id, Keyring keys,
                                         Warn warn, uint64_t default_id = 0);

  uint64_t cluster_id() const { return cluster_id_; }
  const Keyring& keys() const { return keys_; }
  std::string UrlOf(const std::string& name) const { return store_->UrlOf(folder_ + name); }

  // The result of ReadHead. The `head` object is not encrypted, so it is readable without the key.
  struct HeadResult {
    std::optional<BackupHead> head;  // Not set if the head is missing or corrupt.
    absl::Status authentic;          // OK if the keyring authenticates the head.
  };
  absl::StatusOr<HeadResult> ReadHead() const;
  absl::Status WriteHead(const BackupHead& head) const;

  // `entries` is the output of AppendEntry. ReadSegment checks it against the segment's name.
  absl::Status WriteSegment(const Segment& segment, std::string_view entries) const;
  absl::StatusOr<std::string> ReadSegment(const Segment& segment) const;
  absl::StatusOr<BaseManifest> ReadManifest(const Base& base) const;

  // The lists are sorted by name. The names may be forged (see inventory.h).
  absl::StatusOr<std::vector<Base>> ListBases() const;
  absl::StatusOr<std::vector<Segment>> ListSegments(Index ending_after) const;
  absl::StatusOr<std::vector<Verification>> ListVerifications() const;
  using Files = std::map<std::string, uint64_t, std::less<>>;  // Maps a name to the stored size.
  absl::StatusOr<Files> ListFiles() const;
  // Fails if a file of the base is not among `files`, or has another size.
  absl::Status CheckFiles(const BaseManifest& manifest, const Files& files) const;

  // These work like ObjectStore's functions, but names are relative to the cluster's folder, and
  // contents are encrypted and authenticated with the keyring.
  absl::Status Put(const std::string& name, ObjectStore::Source content) const;
  absl::Status Put(const std::string& name, std::string content) const;
  absl::Status Get(const std::string& name, const ObjectStore::Sink& content) const;
  absl::Status Authenticate(const std::string& name) const {
    return Get(name, [](std::string_view) { return absl::OkStatus(); });
  }
  absl::Status Delete(const std::string& name) const { return store_->Delete(folder_ + name); }
  absl::Status List(const std::string& folder, const std::string& after,
                    const ObjectStore::Visit& visit) const {
    return store_->List(folder_ + folder, after, visit);
  }

 private:
  absl::Status GetStored(const std::string& name, const ObjectStore::Sink& sink) const;
  ObjectStore::Sink AppendTo(std::string& bytes, size_t bytes_max, const std::string& name) const;
  template <typename Object>
  absl::StatusOr<std::vector<Object>> ListAs(const std::string& folder,
                                             const std::string& after) const;

  ObjectStore* store_;
  uint64_t cluster_id_;
  std::string folder_;
  Keyring keys_;
  Warn warn_;
};

// Removes a cluster from `ids`, with a warning, if its `head` and its newest objects are all
// corrupt or forged. The cluster `wanted` is always kept. Does nothing if `keys` has no key, if
// `warn` is empty, or if `ids` would become empty.
void DropForgedClusters(ObjectStore& store, const Keyring& keys, const Repository::Warn& warn,
                        std::vector<uint64_t>& ids, uint64_t wanted = 0);

}  // namespace kv::backup
