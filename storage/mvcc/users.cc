#include "storage/mvcc/users.h"

#include <utility>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// This row has the settings, followed by all users and roles unless they have separate rows.
constexpr std::string_view kUsersRow = "users";
// The name of a separate row is one of these prefixes and the name of the user or role.
constexpr std::string_view kUserRowPrefix = "user/";
constexpr std::string_view kRoleRowPrefix = "role/";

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

std::string EncodeSettings(const Users& state) {
  std::string out;
  PutU8(out, state.enabled);
  PutU64(out, state.revision);
  PutU64(out, state.disabled_revision);
  PutBytes(out, state.signing_key.secret);
  PutU64(out, state.signing_key.cluster_id);
  PutU64(out, static_cast<uint64_t>(state.signing_key.created));
  PutU64(out, state.signing_key.removed_members);
  return out;
}

Users ReadSettings(ByteReader& in) {
  Users state;
  state.enabled = in.U8() != 0;
  state.revision = in.U64();
  state.disabled_revision = in.U64();
  state.signing_key.secret = in.Bytes();
  state.signing_key.cluster_id = in.U64();
  state.signing_key.created = static_cast<int64_t>(in.U64());
  state.signing_key.removed_members = in.U64();
  return state;
}

std::string EncodeRow(const User& user) {
  std::string out;
  PutBytes(out, user.password_hash);
  PutU8(out, user.no_password);
  PutU64(out, user.password_revision);
  PutU64(out, user.roles.size());
  for (const std::string& role : user.roles) PutBytes(out, role);
  return out;
}

std::string EncodeRow(const Role& role) {
  std::string out;
  PutU64(out, role.permissions.size());
  for (const Permission& each : role.permissions) {
    PutU32(out, static_cast<uint32_t>(each.type));
    PutBytes(out, each.key);
    PutBytes(out, each.range_end);
  }
  return out;
}

template <typename Value>
void AppendList(std::string& out, const SharedMap<Value>& values) {
  PutU64(out, values.size());
  for (const auto& [name, value] : values) {
    PutBytes(out, name);
    out += EncodeRow(value);
  }
}

template <typename Value>
void WriteChangedRows(Batch& batch, std::string_view prefix, const SharedMap<Value>& before,
                      const SharedMap<Value>& after) {
  after.VisitChangesSince(before, [&](std::string_view name, const Value*, const Value* value) {
    std::optional<std::string> row;
    if (value != nullptr) row = EncodeRow(*value);
    batch.AddCost(Batch::kRowCost + name.size() + (row ? row->size() : 0));
    batch.SetMetadata(std::string(prefix).append(name), std::move(row));
  });
}

struct StoredUsers {
  std::string encoded;  // As from Encode(Users), or empty if nothing is stored.
  bool has_separate_rows = false;
};

// Reads either layout. Separate rows are sorted by name, so together they form the single row.
absl::StatusOr<StoredUsers> ReadStoredUsers(const View& state) {
  ASSIGN_OR_RETURN(std::optional<std::string> first_row, state.GetMetadata(kUsersRow));
  if (!first_row) return StoredUsers();
  if (first_row->empty()) return CorruptStateError("has a malformed user list");
  ByteReader in(*first_row);
  ReadSettings(in);
  StoredUsers stored{.encoded = *first_row, .has_separate_rows = in.AtEnd()};
  if (!stored.has_separate_rows) return stored;
  for (const std::string_view prefix : {kUserRowPrefix, kRoleRowPrefix}) {
    uint64_t count = 0;
    std::string list;
    RETURN_IF_ERROR(state.VisitMetadata(prefix, [&](std::string_view name, std::string_view row) {
      ++count;
      PutBytes(list, name);
      list += row;
    }));
    PutU64(stored.encoded, count);
    stored.encoded += list;
  }
  return stored;
}

}  // namespace

void UpdateRanges(Role& role) {
  role.readable = RangesOf(role, Permission::kRead);
  role.writable = RangesOf(role, Permission::kWrite);
}

size_t EncodedBytes(std::string_view name, const User& user) {
  return sizeof(uint32_t) + name.size() + EncodeRow(user).size();
}

size_t EncodedBytes(std::string_view name, const Role& role) {
  return sizeof(uint32_t) + name.size() + EncodeRow(role).size();
}

size_t EncodedBytes(const Users& state) {
  return EncodeSettings(state).size() + 2 * sizeof(uint64_t) + state.users.encoded_bytes() +
         state.roles.encoded_bytes();
}

std::string Encode(const Users& state) {
  std::string out = EncodeSettings(state);
  AppendList(out, state.users);
  AppendList(out, state.roles);
  return out;
}

std::optional<Users> DecodeUsers(std::string_view bytes) {
  ByteReader in(bytes);
  const auto read_list = [&in](const auto& read_one) {
    for (uint64_t left = in.U64(); left > 0 && in.ok(); --left) read_one();
  };
  Users state = ReadSettings(in);
  read_list([&] {
    const std::string_view name = in.Bytes();
    User user;
    user.password_hash = in.Bytes();
    user.no_password = in.U8() != 0;
    user.password_revision = in.U64();
    read_list([&] { user.roles.emplace(in.Bytes()); });
    state.users.Set(name, std::move(user));
  });
  read_list([&] {
    const std::string_view name = in.Bytes();
    Role role;
    read_list([&] {
      role.permissions.push_back({.type = static_cast<int32_t>(in.U32()),
                                  .key = std::string(in.Bytes()),
                                  .range_end = std::string(in.Bytes())});
    });
    UpdateRanges(role);
    state.roles.Set(name, std::move(role));
  });
  if (!in.AtEnd()) return std::nullopt;
  return state;
}

void WriteUsers(Batch& batch, const Users& before, const Users& after) {
  std::string row = after.has_separate_rows ? EncodeSettings(after) : Encode(after);
  batch.AddCost(row.size());
  batch.SetMetadata(kUsersRow, std::move(row));
  if (!after.has_separate_rows) return;
  const Users in_rows = before.has_separate_rows ? before : Users();
  WriteChangedRows(batch, kUserRowPrefix, in_rows.users, after.users);
  WriteChangedRows(batch, kRoleRowPrefix, in_rows.roles, after.roles);
}

absl::StatusOr<Users> UsersOf(const View& state) {
  ASSIGN_OR_RETURN(const StoredUsers stored, ReadStoredUsers(state));
  std::optional<Users> users = stored.encoded.empty() ? Users() : DecodeUsers(stored.encoded);
  if (!users) return CorruptStateError("has a malformed user list");
  users->has_separate_rows = stored.has_separate_rows;
  return *std::move(users);
}

absl::StatusOr<std::string> EncodedUsersOf(const View& state) {
  ASSIGN_OR_RETURN(StoredUsers stored, ReadStoredUsers(state));
  return std::move(stored.encoded);
}

}  // namespace kv
