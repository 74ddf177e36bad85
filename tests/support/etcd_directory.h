// Writes a small data directory of etcd. tests/system/move has real ones.
#pragma once

#include <catch2/catch_test_macros.hpp>
#include <string>

#include "base/entry.h"
#include "proto/etcd/wal.pb.h"
#include "storage/disk/files.h"
#include "storage/etcd/etcd_file.h"

namespace kv::test {

// The directory of a single member with the key "a". Its log has only the entry that added this
// member.
inline void WriteEtcdDirectory(rocksdb::Env* env, const std::string& dir) {
  REQUIRE(CreateDirectories(env, dir + "/member/snap").ok());
  REQUIRE(CreateDirectories(env, dir + "/member/wal").ok());
  EtcdWriter writer;
  const KeyRecord put{.create = 2, .mod = 2, .version = 1, .value = "v"};
  writer.Add("a", ViewOf(put));
  const std::string meta_pages = writer.Finish({.revision = 2});
  REQUIRE(WriteFileAtomically(env, dir + "/member/snap/db", meta_pages + writer.TakePages()).ok());
  etcdwal::Entry entry;
  entry.set_type(1);
  entry.set_index(1);
  etcdwal::Record record;
  record.set_type(etcdwal::Record::ENTRY);
  record.set_data(entry.SerializeAsString());
  record.set_crc(Crc32c(record.data()));
  const std::string log = EncodeU64(record.ByteSizeLong()) + record.SerializeAsString();
  REQUIRE(WriteFileAtomically(env, dir + "/member/wal/0.wal", log).ok());
}

}  // namespace kv::test
