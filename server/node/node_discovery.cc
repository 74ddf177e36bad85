// The parts of Node for discovery. A Node halts after a contradiction instead of ending, asks for
// other members before it leads alone, waits for the marker before it serves clients, and turns the
// disk of a removed member into a blank one.
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <rocksdb/env.h>

#include <algorithm>
#include <utility>

#include "base/failpoint.h"
#include "base/status.h"
#include "server/node/node.h"
#include "server/replica/recovery.h"
#include "storage/files.h"

namespace kv {
namespace {

constexpr absl::Duration kFormTick = absl::Milliseconds(200);
constexpr absl::Duration kFormedTick = absl::Seconds(1);
constexpr absl::Duration kReportInterval = absl::Seconds(10);
constexpr absl::Duration kSurveyPause = absl::Seconds(1);
constexpr absl::Duration kOldDriverLasts = absl::Seconds(10);
constexpr std::string_view kAside = "removed-";
// Only an operator can decide whether this data is still needed, so it is never deleted.
constexpr std::string_view kSuperseded = "superseded-";

}  // namespace

MembershipStatus Node::membership_status() const {
  const MutexLock held(membership_mutex_);
  return membership_status_;
}

void Node::SetMembershipStatus(cluster::State state, std::vector<std::string> waits) {
  const MutexLock held(membership_mutex_);
  membership_status_ = {.state = state, .waits = std::move(waits)};
}

// The volume of another slot is mounted.
absl::Status Node::CheckSlot() const {
  if (!config_.discovery || identity_.state == cluster::State::kBlank ||
      identity_.name == config_.name) {
    return absl::OkStatus();
  }
  return MakeStatus(
      absl::StatusCode::kFailedPrecondition,
      "{} holds the data of \"{}\", and this is \"{}\"; start each member with its own volume",
      config_.data_dir, identity_.name, config_.name);
}

void Node::ChooseNextUuid() {
  if (!identity_.next_uuid.empty()) return;
  const uint64_t high = runtime_.Random();
  identity_.next_uuid = cluster::MakeNodeUuid(high, runtime_.Random());
}

// The identity durably says REMOVED or STALE and has the next uuid. A crash may interrupt any step
// below; the next start repeats it. member/ is moved away before the disk becomes BLANK.
void Node::BeginAnew() {
  if (stopping_ || halted_) return;
  absl::Status done = PutAside();
  if (done.ok()) {
    cluster::Identity blank;
    blank.node_uuid = identity_.next_uuid;
    blank.boot_epoch = 1;
    done = cluster::WriteIdentity(env_, Path("identity"), blank);
    if (done.ok()) identity_ = std::move(blank);
  }
  if (!done.ok()) return Answer(std::move(done));
  Log(LineLevel::kInfo,
      fmt::format("this disk starts again as a new, blank disk: uuid={}", identity_.node_uuid));
  bootstrap_->Close();
  // Its next tick is already posted, for a second from now at most, and uses it.
  loop_->PostAfter(kOldDriverLasts, [old = std::move(bootstrap_)] {});
  BecomeMember();
}

absl::Status Node::PutAside() {
  const std::string member = Path("member");
  ASSIGN_OR_RETURN(const bool exists, FileExists(env_, member));
  if (exists) {
    // Keep only the copy that is made now.
    ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, config_.data_dir));
    for (const std::string& name : names) {
      if (name.starts_with(kAside)) RETURN_IF_ERROR(RemoveDirectory(env_, Path(name)));
    }
    const std::string_view prefix = identity_.superseded_by == 0 ? kAside : kSuperseded;
    const std::string aside = Path(fmt::format("{}{:x}", prefix, identity_.member_id));
    RETURN_IF_ERROR(FromRocks(env_->RenameFile(member, aside),
                              fmt::format("cannot rename {} to {}", member, aside)));
  }
  return SyncDirectory(env_, config_.data_dir);
}

// Once the disk votes again, its old data is not needed.
void Node::RemoveOldCopies() {
  if (copies_gone_ || !replica_->Status().core.members.IsVoter(identity_.member_id)) return;
  copies_gone_ = true;
  const absl::StatusOr<std::vector<std::string>> names = ListDirectory(env_, config_.data_dir);
  if (!names.ok()) return;
  for (const std::string& name : *names) {
    if (!name.starts_with(kAside)) continue;
    work_loop_->Post([this, path = Path(name)] {
      const absl::Status removed = RemoveDirectory(env_, path);
      Log(LineLevel::kInfo,
          fmt::format("deleted the old data of this disk: path={}{}", path,
                      removed.ok() ? "" : fmt::format(" failed={}", Message(removed))));
    });
  }
}

void Node::ConfirmSoleVoter(OpenLog log) {
  const Index last =
      log.stored.entries.empty() ? log.stored.base.index : log.stored.entries.back()->index;
  cluster::LoneVoter voter{
      .cluster_id = identity_.cluster_id, .members = NewestMembers(log.stored), .last_index = last};
  sole_voter_ = std::make_unique<SoleVoter>(SoleVoter{
      .log = std::move(log), .voter = std::move(voter), .since = runtime_.Uptime(), .logged = {}});
  LookForOtherMembers();
}

// Reads the number and the names of the processes, then asks each for its status.
void Node::LookForOtherMembers() {
  if (stopping_ || halted_) return;
  using Names = absl::StatusOr<std::vector<std::string>>;
  const auto survey = [this](const std::optional<cluster::DesiredCount>& desired,
                             const Names& names) {
    cluster::Others others = cluster::FindOthers(*config_.discovery, config_.name, desired, names);
    const std::vector<cluster::Listed> listed = others.listed;
    loop_->AssertCurrent();
    AskStatus(listed,
              [this, others = std::move(others)](const std::vector<cluster::PeerStatus>& seen) {
                loop_->AssertCurrent();
                OnOthersSurveyed(others, seen);
              });
  };
  const auto read_names = [this, survey](const std::optional<cluster::DesiredCount>& desired) {
    if (config_.names == nullptr)
      return survey(desired, absl::UnavailableError("the peers have no DNS service"));
    config_.names->Read(
        OnLoop(handle_, [survey, desired](const Names& names) { survey(desired, names); }));
  };
  if (config_.desired == nullptr) return read_names(std::nullopt);
  config_.desired->Read(OnLoop(handle_, read_names));
}

void Node::OnOthersSurveyed(const cluster::Others& others,
                            const std::vector<cluster::PeerStatus>& seen) {
  if (stopping_ || halted_) return;
  const absl::Duration now = runtime_.Uptime();
  cluster::LoneDecision decision =
      cluster::DecideMayLeadAlone(sole_voter_->voter, others, seen, now - sole_voter_->since);
  if (decision.kind == cluster::LoneDecision::Kind::kStale) return EndAsStale(decision.reason);
  if (decision.kind == cluster::LoneDecision::Kind::kLeads) {
    return StartReplica(std::move(std::exchange(sole_voter_, nullptr)->log));
  }
  if (!sole_voter_->logged || now - *sole_voter_->logged >= kReportInterval) {
    sole_voter_->logged = now;
    Log(LineLevel::kInfo,
        fmt::format("this member does not become leader yet; waiting {}", decision.reason));
  }
  SetMembershipStatus(identity_.state, {std::move(decision.reason)});
  loop_->PostAfter(kSurveyPause, [this] {
    loop_->AssertCurrent();
    LookForOtherMembers();
  });
}

void Node::TickMarker() {
  if (stopping_ || halted_) return;
  RemoveOldCopies();
  if (config_.marker != nullptr) {
    if (!forming_) {
      forming_ = std::make_unique<cluster::Forming>(identity_.cluster_id, identity_.formed,
                                                    identity_.supersedes);
    }
    const raft::CoreStatus node_status = replica_->Status().core;
    CarryOut(forming_->Tick(node_status.role == raft::Role::kLeader && node_status.established));
  }
  const bool formed = !forming_ || forming_->formed();
  loop_->PostAfter(formed ? kFormedTick : kFormTick, [this] {
    loop_->AssertCurrent();
    TickMarker();
  });
}

void Node::CarryOut(cluster::Forming::Output output) {
  if (stopping_ || halted_) return;
  if (!output.halt.empty()) return Halt(std::move(output.halt));
  if (output.superseded_by != 0) return EndAsSuperseded(output.superseded_by);
  if (!output.warning.empty()) Log(LineLevel::kWarn, output.warning);
  if (output.formed) {
    identity_.formed = true;
    absl::Status written = cluster::WriteIdentity(env_, Path("identity"), identity_);
    FAILPOINT("forming.formed", true);
    Answer(std::move(written));
  }
  if (output.read) {
    config_.marker->Read(OnLoop(handle_, [this](const absl::StatusOr<cluster::Marker>& marker) {
      loop_->AssertCurrent();
      CarryOut(forming_->OnMarkerRead(marker));
    }));
  }
  if (output.write) {
    config_.marker->Write(*output.write, [this, handle = handle_](absl::Status status) {
      FAILPOINT("forming.marked", status.ok());
      handle->Post([this, status = std::move(status)] {
        loop_->AssertCurrent();
        CarryOut(forming_->OnMarkerWritten(status));
      });
    });
  }
  if (forming_->formed()) return;
  SetMembershipStatus(cluster::State::kMember, {forming_->Waits()});
  const absl::Duration now = runtime_.Uptime();
  if (marker_logged_ && now - *marker_logged_ < kReportInterval) return;
  if (marker_logged_) {
    Log(LineLevel::kInfo,
        fmt::format("this process is a member, but does not serve clients yet; waiting for: {}",
                    forming_->Waits()));
  }
  marker_logged_ = now;
}

// The process stays up, reports the reason and answers Hello as HALTED. It does nothing else.
void Node::Halt(std::string sentence) {
  if (halted_) return;
  halted_ = true;
  if (replica_) replica_->Stop(absl::ZeroDuration(), [] {});
  if (absl::Status opened = OpenPorts(); !opened.ok()) {
    started_ = nullptr;
    return config_.fatal(Message(opened));
  }
  if (bootstrap_) return bootstrap_->Halt(std::move(sentence));
  MakeBootstrap();
  bootstrap_->Halt(std::move(sentence));
  bootstrap_->Start([](absl::Status) {});
}

}  // namespace kv
