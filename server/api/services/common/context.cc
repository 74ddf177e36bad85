#include "server/api/services/common/context.h"

#include <algorithm>

#include "base/check.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/wire_writer.h"
#include "server/kv/kv_store.h"
#include "server/replica/forward.h"

namespace kv::api {
namespace {

constexpr int kLeaderlessElections = 3;  // LeaderLost waits for this many election timeouts.

// Parameters of the write throttle, `writes_`.
struct WriteShare {
  uint64_t unthrottled_bytes;  // Writes bypass the throttle up to this many bytes in flight.
  uint64_t write_cost;         // The fixed cost of a write, in addition to the cost of its bytes.
  uint64_t inflight_bytes_max;
};
// Each member may have about 8 MiB in flight, so that the leader has room for all their writes.
constexpr WriteShare kUsualShare = {4 << 20, Throttle::kCostMax / 16'384, 8 << 20};
// In a cluster with quotas, users other than root may have 128 small writes or 512 KiB in flight.
constexpr WriteShare kTenantShare = {16 << 10, Throttle::kCostMax / 128, 512 << 10};

// Standbys are learners too, but they serve clients as followers do.
bool RejectsAsLearner(const raft::Members& members, MemberId id) {
  return members.IsLearner(id) && !IsStandby(members, id);
}

}  // namespace

absl::Duration RequestTimeout(const Options& options) {
  return absl::Seconds(5) + 2 * options.election_timeout;
}

ServiceContext::ServiceContext(const Options& options, Runtime& runtime, Replica& replica,
                               const KvStore& store, Executor& pool)
    : options_(options), runtime_(runtime), replica_(replica), store_(store), pool_(pool) {
  Refresh();
}

absl::Status ServiceContext::Admit(const Call& call, ServedBy served_by, bool for_stream) const {
  if (served_by == ServedBy::kProcess) return absl::OkStatus();
  if (served_by == ServedBy::kVoters && learner()) return ToStatus(Error::kNotSupportedForLearner);
  if (!call.api_version_ok) return ToStatus(Error::kInvalidClientApiVersion);
  // Reject a stream only after LeaderLost(), not during a normal election. When a leader crashes,
  // its watch clients reconnect during the election, and etcd's client would give up on kNoLeader.
  if (call.require_leader && (for_stream ? LeaderLost() : replica_.leader() == 0)) {
    return ToStatus(Error::kNoLeader);
  }
  return absl::OkStatus();
}

Permissions ServiceContext::PermissionsOf(const Principal& principal) const {
  return {store_.users(), principal};
}

absl::Status ServiceContext::CheckAuthReady() const {
  if (!auth_required() || store_.users()->enabled) return absl::OkStatus();
  // Don't say "authentication is not enabled": clients take that to mean that they need no token.
  return absl::UnavailableError(
      "this member is waiting for a leader to enable authentication, which "
      "--auth-root-password-file requires; retry later");
}

void ServiceContext::CatchUp(Then then) const {
  if (LeaderLost()) return std::move(then)(ToStatus(Error::kNoLeader));
  Call call;
  call.timeout = options_.election_timeout;
  Read(call, std::move(then));
}

// While there is a leader, the cluster might have changed the user or extended its token without
// this member knowing. The root user is exempt: it cannot be deleted, and an operator needs it to
// get the status of a stuck member and plan a disaster recovery.
bool ServiceContext::MustCatchUp(std::string_view user) const {
  return user != kRoot && replica_.leader() != 0 && store_.users()->enabled;
}

void ServiceContext::CheckObserver(const Principal& principal, Then then) const {
  const absl::Status allowed = PermissionsOf(principal).CheckObserver();
  if (!allowed.ok() || principal.user == kRoot || !store_.users()->enabled) {
    return std::move(then)(allowed);
  }
  CatchUp([this, principal, then = std::move(then)](const absl::Status& caught_up) mutable {
    std::move(then)(caught_up.ok() ? PermissionsOf(principal).CheckObserver() : caught_up);
  });
}

absl::Duration ServiceContext::TimeoutFor(const Call& call) const {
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
  header->set_revision(store_.applied_state().revision);
}

std::string ServiceContext::WithHeader(std::string response) const {
  // Replace the encoded header without parsing the rest of the reply. The header is field 1, and
  // the state machine sets only its revision: a tag and a varint.
  constexpr char kHeaderTag = 0x0a;
  uint64_t revision = 0;
  size_t header_bytes = 0;
  if (response.size() >= 2 && response[0] == kHeaderTag) {
    const int length = static_cast<unsigned char>(response[1]);
    header_bytes = 2 + static_cast<size_t>(length);
    KV_CHECK(header_bytes <= response.size(), "state machine reply has an invalid header");
    google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(response.data() + 2),
                                              length);
    const uint32_t tag = wire::Format::MakeTag(etcdserverpb::ResponseHeader::kRevisionFieldNumber,
                                               wire::Format::WIRETYPE_VARINT);
    KV_CHECK(length == 0 || (in.ExpectTag(tag) && in.ReadVarint64(&revision) &&
                             in.CurrentPosition() == length),
             "state machine reply has an invalid header");
  }
  std::string filled;
  AppendHeader(filled, static_cast<Revision>(revision));
  if (header_bytes == response.size()) return filled;
  response.replace(0, header_bytes, filled);
  return response;
}

void ServiceContext::AppendHeader(std::string& response, Revision revision) const {
  using Header = etcdserverpb::ResponseHeader;
  const auto write_header = [this, revision, term = replica_.term()](auto& out) {
    wire::WriteInteger(out, Header::kClusterIdFieldNumber, replica_.cluster_id());
    wire::WriteInteger(out, Header::kMemberIdFieldNumber, replica_.id());
    wire::WriteInteger(out, Header::kRevisionFieldNumber, revision);
    wire::WriteInteger(out, Header::kRaftTermFieldNumber, term);
  };
  wire::Append(response, [&](auto& out) {
    wire::WriteMessage(out, etcdserverpb::RangeResponse::kHeaderFieldNumber, write_header);
  });
}

void ServiceContext::Submit(const Call& call, std::string command, Replica::ProposalDone done) {
  const size_t bytes = command.size();
  const uint64_t inflight_bytes_after = replica_.inflight_bytes() + bytes;
  // A tenant is a non-root user in a cluster with quotas. The load is tested first, as a shortcut.
  const bool is_tenant = inflight_bytes_after > kTenantShare.unthrottled_bytes &&
                         !call.principal.user.empty() &&
                         had_quotas_.load(std::memory_order_relaxed) &&
                         !PermissionsOf(call.principal).CheckRoot().ok();
  const WriteShare& share = is_tenant ? kTenantShare : kUsualShare;
  if (inflight_bytes_after <= share.unthrottled_bytes) {
    return replica_.Propose(std::move(command), TimeoutFor(call), std::move(done));
  }
  const uint64_t cost = share.write_cost + bytes * Throttle::kCostMax / share.inflight_bytes_max;
  WithTicket(writes_, call, cost, std::move(done),
             [this, command = std::move(command)](const Call& admitted_call,
                                                  Replica::ProposalDone then) mutable {
               replica_.Propose(std::move(command), TimeoutFor(admitted_call), std::move(then));
             });
}

void ServiceContext::WithTicket(
    Throttle& throttle, const Call& call, uint64_t cost, Replica::ProposalDone done,
    absl::AnyInvocable<void(const Call&, Replica::ProposalDone) &&> propose) {
  auto begin = [this, call = call, began = runtime_.Uptime(), done = std::move(done),
                propose = std::move(propose)](Throttle::Ticket ticket) mutable {
    const absl::Duration waited = runtime_.Uptime() - began;
    call.timeout -= waited;
    absl::Status status;
    // Fail at once if the write has queued for a full timeout and there is no leader. Otherwise
    // each batch that leaves the queue would wait for another timeout.
    if (waited >= RequestTimeout(options_) && LeaderLost()) status = ToStatus(Error::kNoLeader);
    if (call.timeout <= absl::ZeroDuration()) status = ToStatus(Error::kTimeout);
    if (ticket == nullptr) status = CanceledError();
    if (!status.ok()) {
      ticket.reset();
      return std::move(done)({.error = ReplicaError::kNone, .reply = std::move(status)});
    }
    std::move(propose)(
        call, [ticket = std::move(ticket), done = std::move(done)](ProposalResult result) mutable {
          ticket.reset();
          std::move(done)(std::move(result));
        });
  };
  throttle.Acquire(call, cost, std::move(begin));
}

Task<> ServiceContext::ReadIndex(const Call& call, Need need) const {
  CO_RETURN_IF_ERROR(co_await Await<absl::Status>([&](Then then) { Read(call, std::move(then)); }));
  const Permissions permissions = PermissionsOf(call.principal);
  co_return need == Need::kRoot ? permissions.CheckRoot() : permissions.CheckAuthenticated();
}

bool ServiceContext::learner() const {
  return was_learner_.load(std::memory_order_relaxed) &&
         RejectsAsLearner(store_.members(), replica_.id());
}

bool ServiceContext::added_as_voter() const {
  const std::optional<MemberRecord> record = RecordOf(store_.members(), replica_.id());
  return record && (record->joins_as_voter || record->managed);
}

bool ServiceContext::LeaderLost() const {
  if (store_.health() == raft::Health::kStalled) return true;
  return replica_.leaderless() > kLeaderlessElections * options_.election_timeout;
}

absl::Status ServiceContext::CheckStateUsable() const {
  const bool repair_offered =
      replica_.Status().core.repair.value_or(raft::RepairOffer::kNone) != raft::RepairOffer::kNone;
  if (!repair_offered && store_.IsTrusted()) return absl::OkStatus();
  return WithReason(ErrorDetails::REASON_MEMBER_CORRUPT,
                    absl::UnavailableError("this member's data is corrupt"));
}

void ServiceContext::Refresh() {
  was_learner_ = RejectsAsLearner(store_.members(), replica_.id());
  had_quotas_ = store_.quotas() != nullptr;
}

}  // namespace kv::api
