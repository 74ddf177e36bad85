#include "server/kv/state_directory.h"

#include <algorithm>
#include <string_view>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/status.h"
#include "base/text.h"
#include "server/kv/cluster_version.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr char kStateFile[] = "STATE";
constexpr char kPlaceholder[] = "placeholder";
constexpr std::string_view kPrefix = "state-";

std::string NameOf(uint64_t number) { return fmt::format("{}{:06}", kPrefix, number); }

// Returns nullopt if `name` is not the name of a state directory.
std::optional<uint64_t> NumberOf(std::string_view name) {
  constexpr size_t kDigitsMin = 6;
  if (!name.starts_with(kPrefix) || name.size() < kPrefix.size() + kDigitsMin) return std::nullopt;
  return ParseNumber<uint64_t>(name.substr(kPrefix.size()));
}

// Returns the part of the STATE file after the directory name. Version N is zero-padded to N digits
// ("003"), because the file has no checksum and a flipped bit must not produce another valid
// version. Version 1 has no suffix.
std::string VersionSuffix(uint32_t version) {
  constexpr uint32_t kDigitsMax = 100;
  return version == 1 ? "" : fmt::format(" {:0{}}", version, std::clamp(version, 2U, kDigitsMax));
}

}  // namespace

StateDirectory::StateDirectory(rocksdb::Env* env, std::string data_dir, DatabaseOptions options,
                               OpenDatabase open)
    : env_(env),
      data_dir_(std::move(data_dir)),
      options_(std::move(options)),
      open_(open ? std::move(open) : std::bind_front(OpenRocksDatabase, env)) {}

absl::StatusOr<StateDirectory::State> StateDirectory::ReadStateFile(rocksdb::Env* env,
                                                                    const std::string& data_dir) {
  const std::string path = data_dir + "/" + kStateFile;
  ASSIGN_OR_RETURN(std::optional<std::string> text, ReadFile(env, path));
  if (!text) return State();
  if (!text->empty() && text->back() == '\n') text->pop_back();
  const size_t space = text->find(' ');
  const std::string name = text->substr(0, space);
  const std::optional<uint32_t> version =
      space == std::string::npos ? 1 : ParseNumber<uint32_t>(text->substr(space + 1));
  // kvd 0.1.0 writes the version as a single digit.
  const bool well_formed = version.value_or(0) != 0 && (*text == name + VersionSuffix(*version) ||
                                                        text->size() == name.size() + 2);
  if (!NumberOf(name) || !well_formed) {
    return DataLoss("{} is corrupt: expected a state directory name and a cluster version", path);
  }
  return State{.name = name, .cluster_version = *version};
}

absl::Status StateDirectory::WriteStateFile(State& state, uint32_t cluster_version) {
  // Replaying an old log passes through lower versions. Never write one, because the previous
  // release may refuse it after a rollback.
  cluster_version = std::max(cluster_version, kMinClusterVersion);
  const std::string version = VersionSuffix(cluster_version);
  RETURN_IF_ERROR(WriteFileAtomically(env_, PathOf(kStateFile), state.name + version + "\n"));
  state.cluster_version = cluster_version;
  return absl::OkStatus();
}

absl::StatusOr<std::optional<uint32_t>> StateDirectory::ReadClusterVersion(
    rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const State state, ReadStateFile(env, data_dir));
  if (state.name.empty()) return std::nullopt;
  return state.cluster_version;
}

absl::Status StateDirectory::RaiseClusterVersion(uint32_t cluster_version) {
  KV_CHECK(current_ != nullptr, "there is no current state");
  if (cluster_version <= current_->cluster_version || options_.read_only) return absl::OkStatus();
  return WriteStateFile(*current_, cluster_version);
}

absl::Status StateDirectory::RemoveOthers(const std::string& kept) const {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, data_dir_));
  for (const std::string& name : names) {
    const bool is_state = NumberOf(name) || name == kPlaceholder;
    if (is_state && name != kept) RETURN_IF_ERROR(RemoveDirectory(env_, PathOf(name)));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::OpenAt(const std::string& name,
                                                                 bool create) {
  DatabaseOptions options = options_;
  options.create_if_missing = create;
  next_ = std::make_shared<State>(State{.name = name});
  // Wrap both error callbacks so that they ignore errors once this state has been replaced.
  for (auto* report : {&options.on_corruption, &options.on_background_error}) {
    *report = [inner = *report, replaced = next_->replaced](const absl::Status& error) {
      if (inner && !*replaced) inner(error);
    };
  }
  ASSIGN_OR_RETURN(std::unique_ptr<Database> database, open_(PathOf(name), options));
  // The deleter removes the directory of a replaced state once its last reader is done.
  return std::shared_ptr<Database>(
      database.release(), [env = env_, path = PathOf(name), state = next_](Database* closed) {
        delete closed;
        // If this fails, the next start removes the directory.
        if (*state->replaced) RemoveDirectory(env, path).IgnoreError();
      });
}

absl::Status StateDirectory::CheckStateFile(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const State state, ReadStateFile(env, data_dir));
  if (state.name.empty()) return DataLoss("{}/{} is missing", data_dir, kStateFile);
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, data_dir + "/" + state.name));
  if (exists) return absl::OkStatus();
  return DataLoss("the state database {0}/{1} is missing (referenced by {0}/{2})", data_dir,
                  state.name, kStateFile);
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Open() {
  RETURN_IF_ERROR(CheckStateFile(env_, data_dir_));
  ASSIGN_OR_RETURN(const State state, ReadStateFile(env_, data_dir_));
  const std::string& name = state.name;
  // Sync the rename of STATE, in case the last process crashed in Switch. Otherwise a power loss
  // could restore the old STATE, which names a directory that RemoveOthers deletes below.
  if (!options_.read_only) RETURN_IF_ERROR(SyncDirectory(env_, data_dir_));
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, OpenAt(name));
  if (!options_.read_only) RETURN_IF_ERROR(RemoveOthers(name));
  current_ = std::move(next_);
  current_->cluster_version = state.cluster_version;
  return database;
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Create() {
  RETURN_IF_ERROR(RemoveOthers({}));
  RETURN_IF_ERROR(CreateDirectory(env_, PathOf(NameOf(1))));
  return OpenAt(NameOf(1), /*create=*/true);
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::CreatePlaceholder() {
  RETURN_IF_ERROR(RemoveDirectory(env_, PathOf(kPlaceholder)));
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, OpenAt(kPlaceholder, /*create=*/true));
  current_ = std::move(next_);
  return database;
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Place(const Snapshot& snapshot) {
  KV_CHECK(current_ != nullptr, "a snapshot can only be adopted if there is a current state");
  ASSIGN_OR_RETURN(std::vector<std::string> names, ListDirectory(env_, data_dir_));
  // Pick a number above all that are in use. Also count the names in the STATE file and in
  // current_, in case their directories have been lost.
  names.push_back(ReadStateFile(env_, data_dir_).value_or(State()).name);
  names.push_back(current_->name);
  uint64_t highest = 0;
  for (const std::string& each : names) highest = std::max(highest, NumberOf(each).value_or(0));
  const std::string name = NameOf(highest + 1);
  RETURN_IF_ERROR(PlaceSnapshot(env_, snapshot, PathOf(name)));
  return OpenAt(name);
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Link(const Snapshot& snapshot) {
  RETURN_IF_ERROR(RemoveOthers({}));
  RETURN_IF_ERROR(LinkSnapshot(env_, snapshot, PathOf(NameOf(1))));
  return OpenAt(NameOf(1));
}

absl::Status StateDirectory::Switch(uint32_t cluster_version) {
  KV_CHECK(next_ != nullptr, "there is no new state directory");
  RETURN_IF_ERROR(SyncDirectory(env_, data_dir_));
  RETURN_IF_ERROR(WriteStateFile(*next_, cluster_version));
  if (current_ != nullptr) *current_->replaced = true;
  current_ = std::move(next_);
  return absl::OkStatus();
}

absl::Status StateDirectory::KeepOlderIn(const std::string& path) {
  RETURN_IF_ERROR(RemoveDirectory(env_, path));
  RETURN_IF_ERROR(CreateDirectory(env_, path));
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, data_dir_));
  for (const std::string& name : names) {
    if (!NumberOf(name) || name == current_->name) continue;
    RETURN_IF_ERROR(Rename(env_, PathOf(name), fmt::format("{}/{}", path, name)));
  }
  return absl::OkStatus();
}

}  // namespace kv
