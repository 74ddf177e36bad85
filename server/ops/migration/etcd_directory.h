// Implements EtcdLayout, through which a node converts an etcd data directory
// (storage/etcd/directory.h).
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "server/member/restore_sources.h"
#include "storage/etcd/directory.h"

namespace kv {

class EtcdDirectory final : public EtcdLayout {
 public:
  // The values of --data-dir and --wal-dir. The latter may be empty.
  EtcdDirectory(std::string dir, std::string wal_dir)
      : dir_(std::move(dir)), wal_dir_(std::move(wal_dir)) {}

  const std::string& path() const override { return dir_; }
  absl::StatusOr<bool> NeedsConversion(rocksdb::Env* env) const override {
    return kv::NeedsConversion(env, dir_);
  }
  absl::StatusOr<bool> IsPrepared(rocksdb::Env* env) const override {
    return HasEtcdLayout(env, dir_);
  }
  absl::StatusOr<std::vector<std::string>> Prepare(rocksdb::Env* env) const override {
    return PrepareEtcdLayout(env, dir_, wal_dir_);
  }

 private:
  const std::string dir_;
  const std::string wal_dir_;
};

}  // namespace kv
