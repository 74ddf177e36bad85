#include "server/kv/state_directory.h"

#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/mark.h"
#include "base/status.h"
#include "storage/files.h"

namespace kv {
namespace {

constexpr std::string_view kStateFile = "STATE";
constexpr std::string_view kPrefix = "state-";

std::string NameOf(uint64_t number) { return fmt::format("{}{:06}", kPrefix, number); }

// Returns nothing if it is not the name of a state directory.
std::optional<uint64_t> NumberOf(std::string_view name) {
  if (name.substr(0, kPrefix.size()) != kPrefix) return std::nullopt;
  const std::string_view digits = name.substr(kPrefix.size());
  if (digits.size() < 6 || digits.size() > 18) return std::nullopt;
  uint64_t number = 0;
  for (const char digit : digits) {
    if (digit < '0' || digit > '9') return std::nullopt;
    number = 10 * number + static_cast<uint64_t>(digit - '0');
  }
  return number;
}

}  // namespace

StateDirectory::StateDirectory(rocksdb::Env* env, std::string data_dir, DatabaseOptions options,
                               OpenDatabase open)
    : env_(env),
      data_dir_(std::move(data_dir)),
      options_([&options] {
        options.write_ahead_log = false;
        return std::move(options);
      }()),
      open_(open ? std::move(open)
                 : [env](const std::string& path, const DatabaseOptions& database_options) {
                     return OpenRocksDatabase(env, path, database_options);
                   }) {}

absl::StatusOr<std::string> StateDirectory::ReadName() const {
  const std::string path = PathOf(std::string(kStateFile));
  ASSIGN_OR_RETURN(std::optional<std::string> text, ReadFile(env_, path));
  if (!text) return std::string();
  if (!text->empty() && text->back() == '\n') text->pop_back();
  if (!NumberOf(*text)) {
    return MakeStatus(absl::StatusCode::kDataLoss,
                      "{} is damaged: it does not contain the name of a state directory; write the "
                      "name of the existing directory state-* into it, or {}",
                      path, kReplaceMemberStep);
  }
  return *std::move(text);
}

absl::StatusOr<bool> StateDirectory::Exists() const {
  ASSIGN_OR_RETURN(const std::string name, ReadName());
  return !name.empty();
}

absl::Status StateDirectory::RemoveOthers(const std::string& kept) const {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, data_dir_));
  for (const std::string& name : names) {
    if (NumberOf(name) && name != kept) RETURN_IF_ERROR(RemoveDirectory(env_, PathOf(name)));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::OpenAt(const std::string& name) {
  DatabaseOptions options = options_;
  options.create_if_missing = false;
  ASSIGN_OR_RETURN(std::unique_ptr<Database> database, open_(PathOf(name), options));
  auto close_action = std::make_shared<CloseAction>();
  next_close_action_ = close_action;
  // Readers may still use the database of a replaced state. The last one removes its files.
  return std::shared_ptr<Database>(
      database.release(), [env = env_, path = PathOf(name), close_action](Database* closed) {
        delete closed;
        // If this fails, the next start removes it.
        if (close_action->remove_directory) RemoveDirectory(env, path).IgnoreError();
      });
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Open() {
  ASSIGN_OR_RETURN(const std::string name, ReadName());
  if (name.empty()) {
    return MakeStatus(absl::StatusCode::kNotFound, "there is no state database in {}", data_dir_);
  }
  ASSIGN_OR_RETURN(const bool there, FileExists(env_, PathOf(name)));
  if (!there) {
    return MakeStatus(absl::StatusCode::kDataLoss,
                      "the state database {}, which {} names, is missing; {}", PathOf(name),
                      PathOf(std::string(kStateFile)), kReplaceMemberStep);
  }
  // If the last process died in Switch, a power loss could still restore the old STATE, which names
  // a directory that is about to be removed.
  RETURN_IF_ERROR(SyncDirectory(env_, data_dir_));
  RETURN_IF_ERROR(RemoveOthers(name));
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, OpenAt(name));
  current_ = name;
  current_close_action_ = std::move(next_close_action_);
  return database;
}

absl::StatusOr<std::unique_ptr<Database>> StateDirectory::Create() {
  RETURN_IF_ERROR(RemoveOthers({}));
  next_ = NameOf(1);
  RETURN_IF_ERROR(CreateDirectory(env_, PathOf(next_)));
  DatabaseOptions options = options_;
  options.create_if_missing = true;
  return open_(PathOf(next_), options);
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Place(const Snapshot& snapshot) {
  const std::optional<uint64_t> number = NumberOf(current_);
  KV_CHECK(number, "a snapshot can only be adopted if there is a current state");
  next_ = NameOf(*number + 1);
  RETURN_IF_ERROR(RemoveDirectory(env_, PathOf(next_)));
  RETURN_IF_ERROR(PlaceSnapshot(env_, snapshot, PathOf(next_)));
  return OpenAt(next_);
}

absl::StatusOr<std::shared_ptr<Database>> StateDirectory::Link(const Snapshot& snapshot) {
  RETURN_IF_ERROR(RemoveOthers({}));
  next_ = NameOf(1);
  RETURN_IF_ERROR(LinkSnapshot(env_, snapshot, PathOf(next_)));
  return OpenAt(next_);
}

absl::Status StateDirectory::Switch() {
  KV_CHECK(!next_.empty(), "there is no new state directory");
  if (MUTANT("kv.snapshot_not_switched_to") && !current_.empty()) return absl::OkStatus();
  RETURN_IF_ERROR(SyncDirectory(env_, data_dir_));
  RETURN_IF_ERROR(WriteFileAtomically(env_, PathOf(std::string(kStateFile)), next_ + "\n"));
  if (current_close_action_ != nullptr) current_close_action_->remove_directory = true;
  current_ = std::exchange(next_, std::string());
  current_close_action_ = std::move(next_close_action_);
  return absl::OkStatus();
}

}  // namespace kv
