#include "server/services/common/context.h"

#include <algorithm>

#include "base/check.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/kv_machine.h"
#include "server/limits/space_guard.h"
#include "server/replica/forward.h"

namespace kv::api {
namespace {

constexpr int kLeaderlessElections = 3;  // LeaderLost waits for this many election timeouts.

// A user's write needs no ticket if the unanswered writes, with this one, have at most this size.
constexpr uint64_t kLightLoadBytes = 16 << 10;
// The tickets admit about 128 small writes at a time, or 512 KiB.
constexpr uint64_t kUserWriteCost = Throttle::kCostMax / 128;
constexpr uint64_t kUserByteCost = Throttle::kCostMax / (512 << 10);
constexpr size_t kUserWritesWaitingMax = 20'000;
constexpr size_t kUserBytesWaitingMax = size_t{64} << 20;

}  // namespace

absl::Duration RequestTimeout(const Options& options) {
  return absl::Seconds(5) + 2 * options.election_timeout;
}

ServiceContext::ServiceContext(const Options& options, Runtime& runtime, Replica& replica,
                               KvMachine& machine, SpaceGuard& space, Executor& pool)
    : options_(options),
      runtime_(runtime),
      replica_(replica),
      machine_(machine),
      space_(space),
      pool_(pool),
      user_writes_(kUserWritesWaitingMax, kUserBytesWaitingMax) {
  Refresh();
}

absl::Status ServiceContext::Admit(const Call& call, ServedBy served_by, bool for_stream) const {
  if (served_by == ServedBy::kProcess) return absl::OkStatus();
  if (served_by == ServedBy::kVoters && learner()) return ToStatus(Error::kNotSupportedForLearner);
  if (!call.api_version_ok) return ToStatus(Error::kInvalidClientApiVersion);
  // Refuse a stream only after LeaderLost(), not during a normal election. Watchers of a crashed
  // leader reconnect during the election, and etcd's client does not retry after kNoLeader.
  if (call.require_leader && (for_stream ? LeaderLost() : replica_.leader() == 0)) {
    return ToStatus(Error::kNoLeader);
  }
  return absl::OkStatus();
}

Permissions ServiceContext::PermissionsOf(const Principal& principal) const {
  return {machine_.users(), principal};
}

absl::Status ServiceContext::CheckUsersReady() const {
  if (!users_required() || machine_.users()->enabled) return absl::OkStatus();
  return absl::UnavailableError(
      "users are not enabled yet on this member, as --auth-root-password-file demands; it needs a "
      "leader for that; try again");
}

void ServiceContext::CatchUp(Then then) const {
  if (LeaderLost()) return std::move(then)(ToStatus(Error::kNoLeader));
  Call call;
  call.timeout = options_.election_timeout;
  Read(call, std::move(then));
}

absl::Duration ServiceContext::TimeFor(const Call& call) const {
  return std::min(call.timeout,
                  RequestTimeout(options_) + absl::Minutes(call.long_running ? 1 : 0));
}

void ServiceContext::FillHeader(etcdserverpb::ResponseHeader* header) const {
  header->set_cluster_id(replica_.cluster_id());
  header->set_member_id(replica_.id());
  header->set_raft_term(replica_.term());
}

void ServiceContext::FillCurrentHeader(etcdserverpb::ResponseHeader* header) const {
  FillHeader(header);
  header->set_revision(machine_.applied_state().revision);
}

std::string ServiceContext::WithHeader(std::string response) const {
  // The header is field 1. Its length fits into one byte, because it contains only a revision.
  constexpr char kHeaderTag = 0x0a;
  etcdserverpb::ResponseHeader header;
  size_t header_bytes = 0;
  if (response.size() >= 2 && response[0] == kHeaderTag) {
    header_bytes = 2 + static_cast<unsigned char>(response[1]);
    KV_CHECK(header_bytes < 2 + 128 && header_bytes <= response.size(),
             "a reply of the machine has an invalid header");
    KV_CHECK(header.ParseFromArray(response.data() + 2, static_cast<int>(header_bytes - 2)));
  }
  FillHeader(&header);
  std::string filled{kHeaderTag, static_cast<char>(header.ByteSizeLong())};
  KV_CHECK(header.AppendToString(&filled));
  response.replace(0, header_bytes, filled);
  return response;
}

size_t ServiceContext::ExpectedBytes(const etcdserverpb::RangeRequest& request) const {
  if (request.range_end().empty() || request.count_only()) return 0;
  const int64_t keys =
      machine_.CountAtLeast(KeyRange::FromRequest(request.key(), request.range_end()));
  const auto all = static_cast<uint64_t>(std::max<int64_t>(machine_.applied_state().keys, 1));
  return std::min<uint64_t>(UnpagedBytesMax(),
                            static_cast<uint64_t>(keys) * (machine_.data_bytes() / all));
}

void ServiceContext::Submit(const Call& call, std::string command, Replica::ProposalDone done) {
  const size_t bytes = command.size();
  if (call.principal.user.empty() || !had_quotas_.load(std::memory_order_relaxed) ||
      replica_.inflight_bytes() + bytes <= kLightLoadBytes ||
      PermissionsOf(call.principal).CheckRoot().ok()) {
    return replica_.Propose(std::move(command), TimeFor(call), std::move(done));
  }
  auto propose = [this, deadline = runtime_.Uptime() + TimeFor(call), command = std::move(command),
                  done = std::move(done)](Throttle::Ticket ticket) mutable {
    const absl::Duration timeout = deadline - runtime_.Uptime();
    if (ticket == nullptr || timeout <= absl::ZeroDuration()) {
      ticket.reset();
      return std::move(done)({.error = ReplicaError::kOverloaded});
    }
    replica_.Propose(
        std::move(command), timeout,
        [ticket = std::move(ticket), done = std::move(done)](ProposalResult result) mutable {
          ticket.reset();
          std::move(done)(std::move(result));
        });
  };
  user_writes_.Acquire(call.connection, kUserWriteCost + bytes * kUserByteCost, bytes,
                       std::move(propose));
}

void ServiceContext::RaiseNoSpace(const Call& call, int64_t bytes, Then then) {
  space_.RaiseAlarm(bytes, TimeFor(call), [then = std::move(then)]() mutable {
    std::move(then)(ToStatus(Error::kNoSpace));
  });
}

void ServiceContext::Read(const Call& call, Then then) const {
  if (absl::Status applies = replica_.CheckApplies(); !applies.ok())
    return std::move(then)(applies);
  replica_.Read(TimeFor(call),
                [phases = call.phases, then = std::move(then)](ReadResult result) mutable {
                  if (phases != nullptr) phases->Add(result.phases);
                  std::move(then)(ToStatus(result.error));
                });
}

bool ServiceContext::learner() const {
  return was_learner_.load(std::memory_order_relaxed) &&
         machine_.members().IsLearner(replica_.id());
}

bool ServiceContext::added_as_voter() const {
  const std::optional<MemberRecord> record = RecordOf(machine_.members(), replica_.id());
  return record && record->joins_as_voter;
}

bool ServiceContext::LeaderLost() const {
  if (machine_.health() == raft::Health::kStalled) return true;
  return replica_.leaderless() > kLeaderlessElections * options_.election_timeout;
}

absl::Status ServiceContext::CheckNotSteppedAside() const {
  const bool aside =
      replica_.Status().core.repair.value_or(raft::RepairOffer::kNone) != raft::RepairOffer::kNone;
  return aside || !machine_.IsTrusted()
             ? absl::UnavailableError("the disk of this member is damaged")
             : absl::OkStatus();
}

void ServiceContext::Refresh() {
  was_learner_ = machine_.members().IsLearner(replica_.id());
  had_quotas_ = machine_.quotas() != nullptr;
}

}  // namespace kv::api
