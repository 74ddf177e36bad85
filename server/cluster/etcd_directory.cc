#include "server/cluster/etcd_directory.h"

#include "base/status.h"
#include "storage/files.h"

namespace kv::cluster {

absl::Status CheckNotEtcd(rocksdb::Env* env, const std::string& data_dir) {
  // With --wal-dir, etcd has no member/wal.
  const std::string snapshots = data_dir + "/member/snap";
  ASSIGN_OR_RETURN(const bool found, FileExists(env, snapshots));
  if (!found) return absl::OkStatus();
  return MakeStatus(absl::StatusCode::kFailedPrecondition,
                    "{} is a data directory of etcd, which kvd cannot read ({} exists); start kvd "
                    "with an empty --data-dir. To copy the keys, start etcd with the old directory "
                    "and run \"kvctl --endpoints ETCD export | kvctl --endpoints KVD import -\"",
                    data_dir, snapshots);
}

}  // namespace kv::cluster
