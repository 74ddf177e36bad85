#include "storage/etcd/state_builder.h"

#include <functional>
#include <utility>

#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr uint64_t kBatchCost = uint64_t{2} << 20;  // Commit when Batch::cost reaches this.
constexpr uint64_t kLeaseCost = 256;
constexpr size_t kCompactionRows = 4096;
constexpr size_t kRecordCacheBytes = size_t{1} << 20;
// The size of the Bloom filter in bits. 10 million keys set about 14% of them.
constexpr size_t kKeyHashes = size_t{1} << 26;

}  // namespace

absl::StatusOr<StateBuilder> StateBuilder::Create(rocksdb::Env* env, const std::string& path) {
  RETURN_IF_ERROR(CreateDirectory(env, path));
  return Start(env, path, /*create=*/true);
}

absl::StatusOr<StateBuilder> StateBuilder::Open(rocksdb::Env* env, const std::string& path) {
  RETURN_IF_ERROR(RemoveFile(env, fmt::format("{}/{}", path, kManifestName)));
  return Start(env, path, /*create=*/false);
}

absl::StatusOr<StateBuilder> StateBuilder::Start(rocksdb::Env* env, const std::string& path,
                                                 bool create) {
  DatabaseOptions options;
  options.write_ahead_log = false;
  options.create_if_missing = create;
  // Key lookups are fast only if RocksDB's Bloom filters fit in the cache.
  options.block_cache_bytes = size_t{64} << 20;
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, OpenRocksDatabase(env, path, options));
  // Leave the log position and the members empty. The member's first startup sets them.
  if (create) RETURN_IF_ERROR(Mvcc::Create(*database, {}, {}));
  StateBuilder builder;
  builder.env_ = env;
  builder.path_ = path;
  // An existing state may contain any key, so its Bloom filter starts with all bits set.
  builder.used_hashes_.assign(kKeyHashes, !create);
  ASSIGN_OR_RETURN(builder.store_,
                   Mvcc::Open(std::move(database), {.cache_bytes = kRecordCacheBytes}));
  builder.batch_ = std::make_unique<Batch>(*builder.store_);
  return builder;
}

absl::Status StateBuilder::Commit() {
  const AppliedState state = batch_->applied_state();
  RETURN_IF_ERROR(store_->Commit(std::move(*batch_), state.applied, state.digest));
  batch_ = std::make_unique<Batch>(*store_);
  return absl::OkStatus();
}

absl::StatusOr<const Mvcc*> StateBuilder::Read() {
  RETURN_IF_ERROR(Commit());
  return store_.get();
}

absl::Status StateBuilder::Add(std::string_view key, KeyRecord record) {
  const size_t hash = std::hash<std::string_view>()(key) % kKeyHashes;
  batch_->Import(key, std::move(record), /*is_new=*/!used_hashes_[hash]);
  used_hashes_[hash] = true;
  return batch_->cost() < kBatchCost ? absl::OkStatus() : Commit();
}

absl::StatusOr<bool> StateBuilder::CompactStep() {
  RETURN_IF_ERROR(Commit());
  return store_->CompactStep(kCompactionRows);
}

absl::Status StateBuilder::ReplaceLeases(const std::vector<Lease>& leases) {
  const auto charge_and_maybe_commit = [this] {
    batch_->AddCost(kLeaseCost);
    return batch_->cost() < kBatchCost ? absl::OkStatus() : Commit();
  };
  if (leases.size() > kLeasesMax) {
    return FailedPrecondition(
        "the source has {} leases, but kvd supports at most {}; revoke some first", leases.size(),
        kLeasesMax);
  }
  RETURN_IF_ERROR(Commit());
  std::vector<int64_t> ids;
  for (const Lease& lease : leases) {
    ids.push_back(lease.id);
    if (batch_->FindLease(lease.id) == lease) continue;
    batch_->SetLease(lease);
    RETURN_IF_ERROR(charge_and_maybe_commit());
  }
  std::ranges::sort(ids);
  for (const Lease& stored : store_->Leases()) {
    if (std::ranges::binary_search(ids, stored.id)) continue;
    batch_->EraseLease(stored.id);
    RETURN_IF_ERROR(charge_and_maybe_commit());
  }
  return absl::OkStatus();
}

void StateBuilder::SetUsers(const Users& users) { WriteUsers(*batch_, {}, users); }

absl::Status StateBuilder::SetQuotas(const Quotas& limits) {
  if (limits.size() == 0) return absl::OkStatus();
  RETURN_IF_ERROR(Commit());
  Quotas& quotas = batch_->ChangeQuotas();
  quotas = limits;
  for (size_t i = 0; i < quotas.size(); ++i) {
    quotas.use(i).keys = batch_->Count(RangeOfPrefix(quotas[i].prefix), batch_->revision());
  }
  return absl::OkStatus();
}

absl::StatusOr<SnapshotFileHeader> StateBuilder::Finish(Checksums checksums) {
  RETURN_IF_ERROR(Commit());
  RETURN_IF_ERROR(store_->Flush());
  const AppliedState state = store_->applied_state();
  batch_.reset();
  store_.reset();  // Close the database, so that its files stop changing.
  RETURN_IF_ERROR(RemoveFile(env_, path_ + "/LOCK"));  // A snapshot has no lock file.
  ASSIGN_OR_RETURN(Snapshot snapshot, WriteManifest(env_, path_, state.applied, {}, checksums));
  return SnapshotFileHeader{.revision = state.revision,
                            .compacted = state.compacted,
                            .keys = state.keys,
                            .manifest = std::move(snapshot.manifest)};
}

}  // namespace kv
