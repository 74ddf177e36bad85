// The numbers that `etcdutl snapshot status` and `etcdutl hashkv` print for an etcd file.
#pragma once

#include <cstdint>
#include <string>

#include "storage/etcd/import.h"

namespace kv {

struct EtcdSummary {
  Revision revision = 0;  // `keys` and `keys_hash` describe this revision.
  Revision compacted = -1;
  Revision last_row = 0;  // The revision of the last change that the file still has.
  int64_t keys = 0;
  uint32_t keys_hash = 0;
  uint32_t hash = 0;  // The CRC-32C of all buckets and rows.
  uint64_t bytes = 0;
  std::string version = {};  // The storage version. Empty before etcd 3.6.
};

// Verifies the file as a restore does, and describes it at `revision`, or at the newest revision if
// that is 0. It blocks, and holds two hashes in memory for each key.
absl::StatusOr<EtcdSummary> SummarizeEtcdFile(rocksdb::Env* env, const std::string& path,
                                              Revision revision = 0);

}  // namespace kv
