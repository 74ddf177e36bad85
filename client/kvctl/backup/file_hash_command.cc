// The command `etcdutl hashkv`.
#include <rocksdb/env.h>

#include "client/kvctl/backup/commands.h"
#include "client/kvctl/remote/session.h"
#include "storage/etcd/summary.h"

namespace kv::kvctl {
namespace {

struct FileHashArguments : Arguments {
  int64_t rev = Bind(&rev, "rev", "compute the hash up to this revision (0: latest)");
};

Outcome ShowFileHash(const FileHashArguments& arguments) {
  if (arguments.rest.size() != 1) {
    return Fail(kError, "hashkv expects one argument: an etcd snapshot or database file");
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenOffline(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::HashKVResponse()));
  const auto file = SummarizeEtcdFile(rocksdb::Env::Default(), arguments.rest[0], arguments.rev);
  RETURN_IF_ERROR(AsGeneralError(file.status()));
  pb::HashKVResponse hash;
  hash.set_hash(file->keys_hash);
  hash.set_hash_revision(file->revision);
  hash.set_compact_revision(file->compacted);
  Print(*Show(hash, session.style()));
  return kOk;
}

}  // namespace

Command FileHashCommand() {
  return {.name = "hashkv",
          .summary = "Print the hash of the keys in an etcd snapshot or database file",
          .arguments = "<filename>",
          .run = ShowFileHash,
          .offline = true};
}

}  // namespace kv::kvctl
