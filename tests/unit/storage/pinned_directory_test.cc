#include "storage/disk/pinned_directory.h"

#include <rocksdb/env.h>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include <filesystem>
#include <fstream>

#include "storage/disk/files.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/storage/says.h"

namespace kv::test {
namespace {

// A locked data directory with a member's files, and another one beside it.
struct PinnedMember {
  PinnedMember() {
    for (const std::string& directory : {other, data}) {
      std::filesystem::create_directories(directory + "/member/log");
      for (const char* file : {"/identity", "/LOCK", "/member/log/1.log"})
        std::ofstream(directory + file) << directory;
    }
    REQUIRE(pinned->Pin(data, data, [this](const std::string& change) { reported = change; }));
    REQUIRE(env->LockFile(data + "/LOCK", &lock).ok());
    REQUIRE(FileExists(env.get(), data + "/member/log/1.log").value());
  }
  ~PinnedMember() { env->UnlockFile(lock).PermitUncheckedError(); }

  void Replace(const std::string& part) const {
    std::filesystem::rename(data + part, folder.path("aside"));
    std::filesystem::rename(other + part, data + part);
  }

  const TemporaryDirectory folder;
  const std::string data = folder.path("data");
  const std::string other = folder.path("other");
  const std::shared_ptr<PinnedDirectory> pinned = PinnedDirectory::Make();
  const std::unique_ptr<rocksdb::Env> env = rocksdb::NewCompositeEnv(pinned);
  rocksdb::FileLock* lock = nullptr;
  std::string reported;
};

TEST_CASE("a replaced directory is reported, and its replacement is neither read nor written") {
  const std::string part = GENERATE("", "/member", "/member/log");
  PinnedMember member;
  rocksdb::Env* const env = member.env.get();
  const std::string log = member.data + "/member/log/1.log";
  member.Replace(part);
  CHECK(ReadFile(env, log).value() == member.data);
  CHECK_FALSE(WriteFileAtomically(env, log, "new").ok());
  CHECK_FALSE(RemoveDirectory(env, member.data + "/member").ok());
  CHECK(member.reported.starts_with(member.data + part + " "));
  CHECK(ReadFile(rocksdb::Env::Default(), log).value() == member.other);
}

TEST_CASE("a write that has passed the check stays in the pinned directory") {
  PinnedMember member;
  const PinnedPath path = member.pinned->ResolveForWrite(member.data + "/identity").value();
  member.Replace("");
  std::ofstream(path.path) << "late";
  CHECK(ReadFile(rocksdb::Env::Default(), member.data + "/identity").value() == member.other);
  CHECK(member.pinned->UntranslatePaths("cannot write " + path.path) ==
        "cannot write " + member.data + "/identity");
}

TEST_CASE("a new lock file, or a member that kvd has not created, is a change") {
  PinnedMember member;
  SECTION("lock file") { member.Replace("/LOCK"); }
  SECTION("member") {
    Must(RemoveDirectory(member.env.get(), member.data + "/member"));
    std::filesystem::rename(member.other + "/member", member.data + "/member");
  }
  CHECK_FALSE(WriteFileAtomically(member.env.get(), member.data + "/identity", "new").ok());
  CHECK_FALSE(member.reported.empty());
}

TEST_CASE("kvd's own changes and an operator's cleanup are no change of the directory") {
  PinnedMember member;
  rocksdb::Env* const env = member.env.get();
  const std::string& data = member.data;
  Must(CreateDirectories(env, data + "/member/incoming/1"));
  Must(Rename(env, data + "/member/incoming/1", data + "/member/state-1"));
  Must(WriteFileAtomically(env, data + "/member/state-1/CURRENT", ""));
  std::filesystem::remove_all(data + "/member/state-1");
  Must(CreateDirectory(env, data + "/member/state-1"));
  Must(WriteFileAtomically(env, data + "/member/state-1/CURRENT", ""));
  Must(Rename(env, data + "/member", data + "/removed-1"));
  CHECK_FALSE(member.pinned->HasData());
  Must(CreateDirectories(env, data + "/member/log"));
  CHECK(ListDirectory(env, data + "/member/log").value().empty());
  CHECK(FileExists(env, data + "/removed-1/log/1.log").value());
  std::filesystem::rename(data + "/removed-1", member.folder.path("kept"));
  std::filesystem::remove(data + "/LOCK");
  Must(WriteFileAtomically(env, data + "/identity", "new"));
  CHECK(member.pinned->FindChange() == std::nullopt);
}

TEST_CASE("an emptied directory stays empty") {
  PinnedMember member;
  for (const char* name : {"/identity", "/LOCK", "/member"})
    std::filesystem::remove_all(member.data + name);
  CHECK(member.pinned->WasEmptied());
  CHECK(member.pinned->FindChange() == std::nullopt);
  CHECK_FALSE(WriteFileAtomically(member.env.get(), member.data + "/repairs", "").ok());
  CHECK_FALSE(CreateDirectory(member.env.get(), member.data + "/member").ok());
  CHECK(std::filesystem::is_empty(member.data));
}

TEST_CASE("a backup that is deleted before its first start counts as an emptied directory") {
  const TemporaryDirectory folder;
  std::filesystem::create_directory(folder.path("restore"));
  const std::shared_ptr<PinnedDirectory> pinned = PinnedDirectory::Make();
  pinned->Pin(folder.path(), folder.path(), [](const std::string&) {});
  CHECK_FALSE(pinned->WasEmptied());
  std::filesystem::remove(folder.path("restore"));
  CHECK(pinned->WasEmptied());
}

}  // namespace
}  // namespace kv::test
