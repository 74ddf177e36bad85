#include "storage/mvcc/users.h"

#include <utility>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// Returns the key ranges for which the role has the permission `type`, merging those that overlap
// or touch. Relies on the permissions being sorted by key.
std::vector<KeyRange> RangesOf(const Role& role, int32_t type) {
  std::vector<KeyRange> ranges;
  for (const Permission& each : role.permissions) {
    if (each.type != type && each.type != Permission::kReadWrite) continue;
    KeyRange next = KeyRange::FromRequest(each.key, each.range_end);
    if (next.empty()) continue;  // etcd 3.4 can store permissions with an empty range.
    if (!ranges.empty() && ranges.back().unbounded()) break;
    if (ranges.empty() || ranges.back().end < next.first) {
      ranges.push_back(std::move(next));
    } else if (next.unbounded() || next.end > ranges.back().end) {
      ranges.back().end = std::move(next.end);
    }
  }
  return ranges;
}

}  // namespace

void UpdateRanges(Role& role) {
  role.readable = RangesOf(role, Permission::kRead);
  role.writable = RangesOf(role, Permission::kWrite);
}

const User* Users::Find(std::string_view name) const {
  const auto user = users.find(name);
  return user == users.end() ? nullptr : &user->second;
}

std::string Encode(const Users& state) {
  std::string out;
  PutU8(out, state.enabled);
  PutU64(out, state.revision);
  PutU64(out, state.disabled_revision);
  PutBytes(out, state.signing_key.secret);
  PutU64(out, state.signing_key.cluster_id);
  PutU64(out, static_cast<uint64_t>(state.signing_key.created));
  PutU64(out, state.signing_key.removed_members);
  PutU64(out, state.users.size());
  for (const auto& [name, user] : state.users) {
    PutBytes(out, name);
    PutBytes(out, user.password_hash);
    PutU8(out, user.no_password);
    PutU64(out, user.password_revision);
    PutU64(out, user.roles.size());
    for (const std::string& role : user.roles) PutBytes(out, role);
  }
  PutU64(out, state.roles.size());
  for (const auto& [name, role] : state.roles) {
    PutBytes(out, name);
    PutU64(out, role.permissions.size());
    for (const Permission& each : role.permissions) {
      PutU32(out, static_cast<uint32_t>(each.type));
      PutBytes(out, each.key);
      PutBytes(out, each.range_end);
    }
  }
  return out;
}

std::optional<Users> DecodeUsers(std::string_view bytes) {
  ByteReader in(bytes);
  const auto read_list = [&in](const auto& read_one) {
    for (uint64_t left = in.U64(); left > 0 && in.ok(); --left) read_one();
  };
  Users state;
  state.enabled = in.U8() != 0;
  state.revision = in.U64();
  state.disabled_revision = in.U64();
  state.signing_key.secret = in.Bytes();
  state.signing_key.cluster_id = in.U64();
  state.signing_key.created = static_cast<int64_t>(in.U64());
  state.signing_key.removed_members = in.U64();
  read_list([&] {
    User& user = state.users[std::string(in.Bytes())];
    user.password_hash = in.Bytes();
    user.no_password = in.U8() != 0;
    user.password_revision = in.U64();
    read_list([&] { user.roles.emplace(in.Bytes()); });
  });
  read_list([&] {
    Role& role = state.roles[std::string(in.Bytes())];
    read_list([&] {
      role.permissions.push_back({.type = static_cast<int32_t>(in.U32()),
                                  .key = std::string(in.Bytes()),
                                  .range_end = std::string(in.Bytes())});
    });
    UpdateRanges(role);
  });
  if (!in.AtEnd()) return std::nullopt;
  return state;
}

absl::StatusOr<Users> UsersOf(const View& state) {
  ASSIGN_OR_RETURN(const std::optional<std::string> row, state.GetMetadata(kUsersRow));
  std::optional<Users> users = row ? DecodeUsers(*row) : Users();
  if (!users) return CorruptStateError("has a malformed user list");
  return *std::move(users);
}

}  // namespace kv
