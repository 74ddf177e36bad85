// The etcd layout of a data directory, and the conversion of a directory of etcd to it.
//
// Scripts for etcd test, move and delete DIR/member. So in this layout, all files are below it:
//
//   DIR/member/kvd/       an ordinary data directory of kvd
//   DIR/member/snap       a text file; etcd needs a directory of this name, so it fails
//   DIR/member/etcd/      etcd's files from before the conversion; only an operator deletes them
//   DIR/member/kvd.part/  the output of a conversion that has not finished
//
// The functions are stateless and block. README.md has the steps of a conversion.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "storage/disk/files.h"

namespace kv {

// Returns the directory of kvd's files for --data-dir=`dir`: `dir` itself, or `dir`/member/kvd. The
// files in `dir` decide. If it has no member yet, `as_etcd` chooses the etcd layout.
std::string ResolveDataDirectory(const std::string& dir, bool as_etcd,
                                 const std::function<bool(const std::string& path)>& exists);

// Whether `dir` has files of etcd that are not converted, or only in part.
absl::StatusOr<bool> NeedsConversion(rocksdb::Env* env, const std::string& dir);
// Whether PrepareEtcdLayout has completed its work in `dir`.
absl::StatusOr<bool> HasEtcdLayout(rocksdb::Env* env, const std::string& dir);

// Returns the --initial-cluster that `dir` prescribes for the first start after a conversion or a
// restore, or "" if there is none. A list of one means only that the member is alone. `wal_dir` is
// etcd's --wal-dir, and may be empty. Changes nothing. Errors for a directory of etcd:
//   DATA_LOSS            the database may lack writes of this member's log
//   FAILED_PRECONDITION  other members or the v2 store may have more, so an operator must decide
absl::StatusOr<std::string> ReadPendingMembers(rocksdb::Env* env, const std::string& dir,
                                               const std::string& wal_dir);

// Gives `dir` the etcd layout, and creates it if it is missing. A directory of etcd becomes a
// prepared restore (storage/snapshot/restore.h) with all revisions. After a crash or an error at
// any step, etcd either finds all its files or fails, and the next call completes the work. Returns
// warnings for the operator.
absl::StatusOr<std::vector<std::string>> PrepareEtcdLayout(rocksdb::Env* env,
                                                           const std::string& dir,
                                                           const std::string& wal_dir);

}  // namespace kv
