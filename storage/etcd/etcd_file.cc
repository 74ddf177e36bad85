#include "storage/etcd/etcd_file.h"

#include <algorithm>
#include <set>

#include "base/sha256.h"
#include "base/status.h"
#include "proto/etcd/auth.pb.h"
#include "proto/etcd/kv.pb.h"
#include "proto/etcd/lease.pb.h"
#include "proto/etcd/rpc.pb.h"
#include "storage/disk/files.h"
#include "storage/mvcc/keys.h"
#include "storage/snapshot/restore.h"

namespace kv {
namespace {

constexpr std::string_view kKeyBucket = "key";
constexpr std::string_view kMetaBucket = "meta";
constexpr std::string_view kLeaseBucket = "lease";
constexpr std::string_view kAlarmBucket = "alarm";
constexpr std::string_view kAuthBucket = "auth";
constexpr std::string_view kUserBucket = "authUsers";
constexpr std::string_view kRoleBucket = "authRoles";
constexpr std::string_view kQuotaBucket =
    "kvdQuotas";  // etcd ignores buckets that it doesn't know.
constexpr std::string_view kAuthEnabledRow = "authEnabled";
constexpr std::string_view kAuthRevisionRow = "authRevision";
constexpr std::string_view kFinishedCompactionRow = "finishedCompactRev";
constexpr std::string_view kScheduledCompactionRow = "scheduledCompactRev";
constexpr size_t kChangeIdBytes = 17;
constexpr size_t kQuotaRowBytes = 25;
constexpr char kDeleted = 't';

std::string BigEndian(uint64_t number) {
  std::string bytes;
  AppendBigEndian(bytes, number, 8);
  return bytes;
}

std::string EncodeChangeId(Revision revision, uint32_t sub) {
  return BigEndian(static_cast<uint64_t>(revision)) + '_' + BigEndian(sub);
}

std::optional<ChangeId> DecodeChangeId(std::string_view bytes) {
  if (bytes.size() != kChangeIdBytes || bytes[8] != '_') return std::nullopt;
  const uint64_t revision = ReadBigEndian(bytes.substr(0, 8));
  const uint64_t sub = ReadBigEndian(bytes.substr(9));
  if (revision > uint64_t{kRevisionMax} || sub >= UINT32_MAX) return std::nullopt;
  return ChangeId{.revision = static_cast<Revision>(revision), .sub = static_cast<uint32_t>(sub)};
}

bool Parse(google::protobuf::MessageLite& message, std::string_view bytes) {
  return message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}

}  // namespace

absl::StatusOr<std::optional<EtcdReader>> EtcdReader::Open(rocksdb::Env* env,
                                                           const std::string& path) {
  ASSIGN_OR_RETURN(std::optional<BoltReader> bolt, BoltReader::Open(env, path));
  if (!bolt) return std::nullopt;
  EtcdReader reader(*std::move(bolt), path);
  const auto read = [&reader](std::string_view name, std::string_view value) {
    if (name == "consistent_index" && value.size() == 8) reader.applied_ = ReadBigEndian(value);
    if (name != kScheduledCompactionRow && name != kFinishedCompactionRow) return absl::OkStatus();
    const std::optional<ChangeId> at = DecodeChangeId(value);
    if (!at) return reader.bolt_.Corrupt("the compacted revision is malformed");
    reader.compacted_ = std::max(reader.compacted_, at->revision);
    return absl::OkStatus();
  };
  ASSIGN_OR_RETURN(const bool found, reader.bolt_.Visit(kMetaBucket, read));
  if (found) return reader;
  return FailedPrecondition(
      "{} is a bbolt file but not an etcd database (no \"meta\" bucket); use a snapshot from "
      "\"etcdctl snapshot save\"",
      path);
}

absl::Status EtcdReader::VisitVersions(Visitor visit) {
  mvccpb::KeyValue pair;
  std::optional<ChangeId> previous;
  last_row_ = 1;
  const auto read = [&](std::string_view row, std::string_view value) {
    const bool deleted = row.size() == kChangeIdBytes + 1 && row.back() == kDeleted;
    if (deleted) row.remove_suffix(1);
    const std::optional<ChangeId> at = DecodeChangeId(row);
    const bool duplicate =
        at && previous && previous->revision == at->revision && previous->sub == at->sub;
    // An empty store is at revision 1, so the first change has revision 2.
    if (!at || at->revision < 2 || duplicate) {
      return bolt_.Corrupt("a row's key is not a valid revision");
    }
    const Revision expected = std::max(last_row_, compacted_) + 1;
    if (at->revision > expected && !gap_) gap_ = expected;
    previous = at;
    last_row_ = at->revision;
    // etcdutl writes a row with an empty value to bump the revision.
    if (value.empty()) return absl::OkStatus();
    const bool valid = Parse(pair, value) && !pair.key().empty() &&
                       (deleted || (pair.mod_revision() == at->revision && pair.version() > 0 &&
                                    pair.version() < kRevisionMax && pair.create_revision() > 0 &&
                                    pair.create_revision() <= at->revision));
    if (!valid) {
      return bolt_.Corrupt(fmt::format("a change at revision {} is malformed", at->revision));
    }
    KeyRecord record{.mod = at->revision, .sub = at->sub, .tombstone = deleted};
    if (!deleted) {
      record.create = pair.create_revision();
      record.version = pair.version();
      record.lease = pair.lease();
      record.value = pair.value();
    }
    return visit(pair.key(), record);
  };
  ASSIGN_OR_RETURN(const bool found, bolt_.Visit(kKeyBucket, read));
  return found ? absl::OkStatus() : bolt_.Corrupt("the bucket \"key\" is missing");
}

absl::StatusOr<EtcdMetadata> EtcdReader::ReadMetadata() {
  EtcdMetadata metadata{.revision = std::max(last_row_, compacted_), .compacted = compacted_};
  RETURN_IF_ERROR(ReadLeases(metadata.leases));
  RETURN_IF_ERROR(ReadUsers(metadata.users));
  RETURN_IF_ERROR(ReadQuotaLimits(metadata.quotas));
  return metadata;
}

absl::StatusOr<std::string> EtcdReader::ContentSha256() {
  Sha256 sum;
  const auto add = [&sum](std::string_view key, std::string_view value) {
    for (const std::string_view part : {key, value}) {
      sum.Append(BigEndian(part.size()));
      sum.Append(part);
    }
    return absl::OkStatus();
  };
  sum.Append(BigEndian(static_cast<uint64_t>(compacted_)));
  for (const auto bucket : {kKeyBucket, kLeaseBucket, kAuthBucket, kUserBucket, kRoleBucket}) {
    sum.Append(bucket);
    RETURN_IF_ERROR(bolt_.Visit(bucket, add).status());
  }
  RETURN_IF_ERROR(bolt_.Visit(kQuotaBucket, add).status());
  return HexOf(sum.Finish());
}

absl::Status EtcdReader::ReadLeases(std::vector<Lease>& leases) {
  const auto read = [&](std::string_view id, std::string_view value) {
    leasepb::Lease lease;
    const auto in_range = [](int64_t seconds) { return seconds >= 0 && seconds <= kLeaseTtlMax; };
    if (!Parse(lease, value) || lease.id() == 0 ||
        id != BigEndian(static_cast<uint64_t>(lease.id())) || !in_range(lease.ttl()) ||
        !in_range(lease.remainingttl())) {
      return bolt_.Corrupt("a lease is malformed");
    }
    if (leases.size() == kLeasesMax) {
      return FailedPrecondition(
          "{} has more than {} leases, which is kvd's limit; revoke some in etcd and save a new "
          "snapshot",
          path_, kLeasesMax);
    }
    leases.push_back({.id = lease.id(), .ttl = lease.ttl(), .remaining = lease.remainingttl()});
    return absl::OkStatus();
  };
  return bolt_.Visit(kLeaseBucket, read).status();
}

absl::Status EtcdReader::ReadQuotaLimits(Quotas& quotas) {
  const auto read = [&](std::string_view name, std::string_view value) {
    const std::string prefix(name);
    if (prefix.empty() || prefix.size() > kQuotaPrefixBytesMax || value.size() != kQuotaRowBytes ||
        quotas.size() == kQuotasMax || quotas.FindOverlap(RangeOfPrefix(prefix))) {
      return bolt_.Corrupt("a quota is malformed");
    }
    Quotas::Entry& entry = quotas.MutableEntry(quotas.Insert(prefix));
    for (int64_t* limit : {&entry.bytes, &entry.keys, &entry.writes_per_second}) {
      *limit = static_cast<int64_t>(ReadBigEndian(value.substr(0, 8)));
      if (*limit < 0) return bolt_.Corrupt("a quota is malformed");
      value.remove_prefix(8);
    }
    entry.declared = value.front() != 0;
    return absl::OkStatus();
  };
  return bolt_.Visit(kQuotaBucket, read).status();
}

absl::Status EtcdReader::CountUsersBytes(uint64_t& bytes, uint64_t more) const {
  bytes += more;
  if (bytes <= kUsersBytesMax) return absl::OkStatus();
  return FailedPrecondition(
      "the users and roles in {} take more than {} MiB, which is kvd's limit; delete some in etcd "
      "and save a new snapshot",
      path_, kUsersBytesMax >> 20);
}

absl::Status EtcdReader::ReadUsers(Users& users) {
  const auto read_settings = [&](std::string_view name, std::string_view value) {
    if (name == kAuthEnabledRow) {
      // A malformed value must not read as "off": that would open the store to everybody.
      if (value.size() != 1 || ReadBigEndian(value) > 1) {
        return bolt_.Corrupt("the row authEnabled is malformed");
      }
      users.enabled = value[0] == 1;
    } else if (name == kAuthRevisionRow) {
      users.revision = ReadBigEndian(value);
      if (value.size() != 8 || users.revision > uint64_t{kRevisionMax}) {
        return bolt_.Corrupt("the row authRevision is malformed");
      }
      users.revision = std::max<uint64_t>(users.revision, 1);
    } else {
      return bolt_.Corrupt("the bucket \"auth\" has an unknown row");
    }
    return absl::OkStatus();
  };
  ASSIGN_OR_RETURN(const bool found, bolt_.Visit(kAuthBucket, read_settings));
  uint64_t bytes = 0;
  const auto read_user = [&](std::string_view name, std::string_view value) {
    RETURN_IF_ERROR(CountUsersBytes(bytes, value.size()));
    authpb::User user;
    if (!found) return bolt_.Corrupt("there are users, but the bucket \"auth\" is missing");
    if (!Parse(user, value) || user.name() != name) return bolt_.Corrupt("a user is malformed");
    // etcd stores no password revision. Use the auth revision, so all older tokens are invalid.
    users.users.Set(user.name(), {.password_hash = user.password(),
                                  .no_password = user.options().no_password(),
                                  .password_revision = users.revision,
                                  .roles = {user.roles().begin(), user.roles().end()}});
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(bolt_.Visit(kUserBucket, read_user).status());
  RETURN_IF_ERROR(ReadRoles(users, bytes));
  // Check the limit again, this time against the size of kvd's own encoding.
  bytes = 0;
  return CountUsersBytes(bytes, EncodedBytes(users));
}

absl::Status EtcdReader::ReadRoles(Users& users, uint64_t& bytes) {
  const auto read = [&](std::string_view name, std::string_view value) {
    RETURN_IF_ERROR(CountUsersBytes(bytes, value.size()));
    authpb::Role stored;
    if (!Parse(stored, value) || stored.name() != name) return bolt_.Corrupt("a role is malformed");
    Role role;
    for (const authpb::Permission& each : stored.keypermission()) {
      role.permissions.push_back({each.permtype(), each.key(), each.range_end()});
    }
    if (!std::ranges::is_sorted(role.permissions, {}, &Permission::key)) {
      std::ranges::sort(role.permissions, {}, &Permission::key);
    }
    UpdateRanges(role);
    users.roles.Set(name, std::move(role));
    return absl::OkStatus();
  };
  return bolt_.Visit(kRoleBucket, read).status();
}

absl::StatusOr<std::vector<std::string>> EtcdReader::ReadAlarms() {
  std::set<std::string> names;
  const auto read = [&](std::string_view key, std::string_view) {
    etcdserverpb::AlarmMember alarm;
    if (!Parse(alarm, key)) return bolt_.Corrupt("an alarm is malformed");
    if (alarm.alarm() == etcdserverpb::NOSPACE) names.insert("NOSPACE");
    if (alarm.alarm() == etcdserverpb::CORRUPT) names.insert("CORRUPT");
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(bolt_.Visit(kAlarmBucket, read).status());
  return std::vector(names.begin(), names.end());
}

void EtcdWriter::Add(std::string_view key, const RecordView& record) {
  last_row_ = record.mod;
  std::string row = EncodeChangeId(record.mod, record.sub);
  mvccpb::KeyValue pair;
  pair.set_key(key.data(), key.size());
  if (record.tombstone) {
    row += kDeleted;
  } else {
    pair.set_create_revision(record.create);
    pair.set_mod_revision(record.mod);
    pair.set_version(record.version);
    pair.set_value(std::string(record.value));
    pair.set_lease(record.lease);
  }
  bolt_.Add(row, pair.SerializeAsString());
}

std::string EtcdWriter::Finish(const EtcdMetadata& metadata) {
  // etcdutl takes the store's revision from the last row, even with --bump-revision. So if the
  // current revision has no row, add an empty one.
  if (metadata.revision > last_row_) bolt_.Add(EncodeChangeId(metadata.revision, 0), "");
  bolt_.EndBucket(kKeyBucket);

  // Write the meta bucket, in key order. etcdutl overwrites consistent_index and term on restore.
  const bool compacted = metadata.compacted >= 0;
  const std::string compaction = EncodeChangeId(metadata.compacted, 0);
  bolt_.Add("consistent_index", BigEndian(1));
  if (compacted) bolt_.Add(kFinishedCompactionRow, compaction);
  if (compacted) bolt_.Add(kScheduledCompactionRow, compaction);
  bolt_.Add("storageVersion", kWrittenStorageVersion);
  bolt_.Add("term", BigEndian(1));
  bolt_.EndBucket(kMetaBucket);

  for (const Lease& lease : metadata.leases) {
    leasepb::Lease stored;
    stored.set_id(lease.id);
    stored.set_ttl(lease.ttl);
    // Omit the remaining TTL. By default etcd never clears that field, so every renewal would reset
    // the lease to the remaining TTL instead of the full one.
    bolt_.Add(BigEndian(static_cast<uint64_t>(lease.id)), stored.SerializeAsString());
  }
  bolt_.EndBucket(kLeaseBucket);
  WriteUsers(metadata.users);
  if (metadata.quotas.size() > 0) WriteQuotaLimits(metadata.quotas);
  for (const std::string_view empty : {"alarm", "cluster", "members", "members_removed"}) {
    bolt_.EndBucket(empty);
  }
  return bolt_.Finish();
}

void EtcdWriter::WriteQuotaLimits(const Quotas& quotas) {
  for (size_t i = 0; i < quotas.size(); ++i) {
    const Quotas::Entry& entry = quotas[i];
    std::string row;
    for (const int64_t limit : {entry.bytes, entry.keys, entry.writes_per_second}) {
      row += BigEndian(static_cast<uint64_t>(limit));
    }
    bolt_.Add(entry.prefix, row + (entry.declared ? '\1' : '\0'));
  }
  bolt_.EndBucket(kQuotaBucket);
}

void EtcdWriter::WriteUsers(const Users& users) {
  bolt_.Add(kAuthEnabledRow, std::string(1, users.enabled ? '\1' : '\0'));
  bolt_.Add(kAuthRevisionRow, BigEndian(users.revision));
  bolt_.EndBucket(kAuthBucket);
  for (const auto& [name, user] : users.users) {
    authpb::User stored;
    stored.set_name(name);
    stored.set_password(user.password_hash);
    for (const std::string& role : user.roles) stored.add_roles(role);
    stored.mutable_options()->set_no_password(user.no_password);
    bolt_.Add(name, stored.SerializeAsString());
  }
  bolt_.EndBucket(kUserBucket);
  for (const auto& [name, role] : users.roles) {
    authpb::Role stored;
    stored.set_name(name);
    for (const Permission& each : role.permissions) {
      authpb::Permission& permission = *stored.add_keypermission();
      permission.set_permtype(static_cast<authpb::Permission::Type>(each.type));
      permission.set_key(each.key);
      permission.set_range_end(each.range_end);
    }
    bolt_.Add(name, stored.SerializeAsString());
  }
  bolt_.EndBucket(kRoleBucket);
}

}  // namespace kv
