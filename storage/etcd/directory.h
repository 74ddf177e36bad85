// The etcd-compatible layout of a data directory, and the in-place conversion of etcd's data to it.
//
// Scripts written for etcd check, move and delete DIR/member, so this layout keeps all files there:
//
//   DIR/member/kvd/       an ordinary kvd data directory
//   DIR/member/snap       a guard file that stops etcd, which needs a directory of this name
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

// Returns where kvd keeps its files for --data-dir=`dir`: either `dir` or `dir`/member/kvd. An
// existing member's files determine the layout. For a new member, `as_etcd` selects the etcd
// layout.
std::string ResolveDataDirectory(const std::string& dir, bool as_etcd,
                                 const std::function<bool(const std::string& path)>& exists);

// Whether `dir` contains etcd data that has not been fully converted.
absl::StatusOr<bool> NeedsConversion(rocksdb::Env* env, const std::string& dir);
// Whether PrepareEtcdLayout has completed its work in `dir`.
absl::StatusOr<bool> HasEtcdLayout(rocksdb::Env* env, const std::string& dir);

// Returns the --initial-cluster that `dir` requires for the first startup after a conversion or
// restore, or "" if there is none. In a one-member list, the name and URL may be placeholders.
// `wal_dir` is etcd's --wal-dir and may be empty. Read-only. For an etcd directory, the errors are:
//   DATA_LOSS            the database may be missing writes that are in this member's WAL
//   FAILED_PRECONDITION  other members or the v2 store may have more data; an operator decides
absl::StatusOr<std::string> ReadPendingMembers(rocksdb::Env* env, const std::string& dir,
                                               const std::string& wal_dir);

// Sets up the etcd layout in `dir`, creating it if necessary. Existing etcd data becomes a prepared
// restore (storage/snapshot/restore.h) with all revisions. After a crash or error at any step, etcd
// either finds all its files or fails to start, and the next call finishes the job. Returns
// warnings for the operator.
absl::StatusOr<std::vector<std::string>> PrepareEtcdLayout(rocksdb::Env* env,
                                                           const std::string& dir,
                                                           const std::string& wal_dir);

}  // namespace kv
