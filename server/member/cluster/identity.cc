#include "server/member/cluster/identity.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "server/member/cluster/hello.h"
#include "storage/disk/files.h"

namespace kv::cluster {
namespace {

constexpr char kKind[] = "identity";
// Formats 1 and 2 (kvd 0.1.0 to 0.3.0) end after `published_urls`. Later formats only append
// fields, which the previous release ignores, so the file is still readable after a rollback.
constexpr uint32_t kNewestFormat = 4;

void PutUrls(std::string& body, const std::vector<std::string>& urls) {
  PutU32(body, static_cast<uint32_t>(urls.size()));
  for (const std::string& url : urls) PutBytes(body, url);
}

std::vector<std::string> GetUrls(ByteReader& reader) {
  std::vector<std::string> urls;
  for (uint32_t remaining = reader.U32(); remaining > 0 && reader.ok(); --remaining)
    urls.emplace_back(reader.Bytes());
  return urls;
}

bool IsUuid(std::string_view text) {
  return text.size() == 32 && text.find_first_not_of("0123456789abcdef") == text.npos;
}

// Fails if the fields contradict each other.
absl::Status CheckFields(const Identity& identity) {
  if (!IsUuid(identity.node_uuid))
    return absl::DataLossError("the UUID is not 32 hexadecimal digits");
  const bool has_ids = identity.cluster_id != 0 && identity.member_id != 0;
  const bool no_ids = identity.cluster_id == 0 && identity.member_id == 0;
  if (identity.record && identity.record->initial_members().empty())
    return absl::DataLossError("the bootstrap record has no initial members");
  if (identity.formed && identity.state != State::kMember)
    return absl::DataLossError("it is marked as formed but is not a member");
  if (!identity.next_uuid.empty() && (!identity.is_retired() || !IsUuid(identity.next_uuid))) {
    return absl::DataLossError("the next UUID is malformed or unexpected");
  }
  switch (identity.state) {
    case State::kBlank:
      if (no_ids && !identity.record && !identity.initialized) return absl::OkStatus();
      return absl::DataLossError("it is BLANK but has IDs or data");
    case State::kPromised:
      if (no_ids && identity.record && !identity.initialized) return absl::OkStatus();
      return absl::DataLossError("it is PROMISED but has IDs, data or no bootstrap record");
    case State::kMember:
    case State::kRemoved:
    case State::kStale:
      return has_ids ? absl::OkStatus()
                     : absl::DataLossError("the cluster ID or member ID is missing");
    case State::kHalted:
      break;
  }
  return absl::DataLossError("unknown state");
}

}  // namespace

const InitialMember* FindInitialMember(const BootstrapRecord& record, std::string_view name) {
  const auto at = std::ranges::find(record.initial_members(), name, &InitialMember::name);
  return at == record.initial_members().end() ? nullptr : &*at;
}

bool HoldsBackup(const InitialMembers& initial_members) {
  return std::ranges::any_of(initial_members,
                             [](const InitialMember& one) { return !one.backup().empty(); });
}

Identity Identity::Promised(const std::string& member_name, const BootstrapRecord& promise) const {
  Identity next = *this;
  next.state = State::kPromised;
  next.name = member_name;
  next.record = promise;
  return next;
}

Identity Identity::Bootstrapped(const std::string& member_name,
                                const BootstrapRecord& bootstrap_record) const {
  const InitialMember* self = FindInitialMember(bootstrap_record, member_name);
  KV_CHECK(self != nullptr && self->node_uuid() == node_uuid);
  Identity next = Joined(member_name, bootstrap_record.cluster_id(), self->member_id());
  next.record = bootstrap_record;
  return next;
}

Identity Identity::Joined(const std::string& member_name, uint64_t cluster, MemberId member) const {
  Identity next = *this;
  next.state = State::kMember;
  next.record.reset();
  next.cluster_id = cluster;
  next.member_id = member;
  next.name = member_name;
  return next;
}

Identity Identity::Retired(State end) const {
  Identity next = *this;
  next.state = end;
  next.formed = false;
  return next;
}

std::string EncodeIdentity(const Identity& identity) {
  Record record{.kind = kKind, .format = kNewestFormat};
  std::string& body = record.body;
  PutU8(body, static_cast<uint8_t>(identity.state));
  PutBytes(body, identity.node_uuid);
  PutU64(body, identity.boot_epoch);
  PutU64(body, identity.cluster_id);
  PutU64(body, identity.member_id);
  PutBytes(body, identity.name);
  PutU8(body, identity.initialized ? 1 : 0);
  PutBytes(body, identity.record ? EncodeRecordRequest(*identity.record) : "");
  PutU8(body, identity.formed ? 1 : 0);
  PutBytes(body, identity.next_uuid);
  PutU64(body, identity.supersedes);
  PutU64(body, identity.superseded_by);
  PutUrls(body, identity.published_urls);
  PutUrls(body, identity.listed_urls);
  PutUrls(body, identity.replaced_urls);
  PutU8(body, identity.on_probation ? 1 : 0);
  PutU64(body, identity.claimed_by);
  PutU64(body, identity.claimed_as);
  PutU8(body, identity.awaits_second_voter ? 1 : 0);
  return EncodeRecord(record);
}

absl::StatusOr<Identity> DecodeIdentity(std::string_view bytes, std::string_view origin) {
  ASSIGN_OR_RETURN(const Record record, DecodeRecord(bytes, kKind, origin, kNewestFormat));
  ByteReader reader(record.body);
  Identity identity;
  identity.state = static_cast<State>(reader.U8());
  identity.node_uuid = std::string(reader.Bytes());
  identity.boot_epoch = reader.U64();
  identity.cluster_id = reader.U64();
  identity.member_id = reader.U64();
  identity.name = std::string(reader.Bytes());
  identity.initialized = reader.U8() != 0;
  if (const std::string_view bootstrap_record = reader.Bytes(); !bootstrap_record.empty()) {
    // A malformed record becomes an empty one, which CheckFields rejects.
    identity.record = DecodeRecordRequest(bootstrap_record).value_or(BootstrapRecord());
  }
  identity.formed = reader.U8() != 0;
  identity.next_uuid = std::string(reader.Bytes());
  identity.supersedes = reader.U64();
  identity.superseded_by = reader.U64();
  identity.published_urls = GetUrls(reader);
  if (record.format >= 3) {
    identity.listed_urls = GetUrls(reader);
    identity.replaced_urls = GetUrls(reader);
    identity.on_probation = reader.U8() != 0;
    identity.claimed_by = reader.U64();
    identity.claimed_as = reader.U64();
  }
  if (record.format >= 4) identity.awaits_second_voter = reader.U8() != 0;
  const absl::Status valid = record.WasFullyParsedBy(reader)
                                 ? CheckFields(identity)
                                 : absl::DataLossError("it is truncated or has trailing bytes");
  if (!valid.ok()) {
    return DataLoss(
        "{} is not a valid identity file: {}; restore this member's own copy of the file, or "
        "replace the member: move its data directory away, then run \"kvctl member remove\" and "
        "\"kvctl member add\" on a running member",
        origin, Message(valid));
  }
  return identity;
}

absl::StatusOr<std::optional<Identity>> ReadIdentity(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const std::optional<std::string> bytes, ReadFile(env, path));
  if (!bytes) return std::optional<Identity>();
  ASSIGN_OR_RETURN(Identity identity, DecodeIdentity(*bytes, path));
  return std::optional<Identity>(std::move(identity));
}

absl::Status WriteIdentity(rocksdb::Env* env, const std::string& path, const Identity& identity) {
  return WriteFileAtomically(env, path, EncodeIdentity(identity));
}

std::string MakeNodeUuid(uint64_t high, uint64_t low) {
  return fmt::format("{:016x}{:016x}", high, low);
}

}  // namespace kv::cluster
