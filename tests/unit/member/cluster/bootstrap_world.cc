#include "tests/unit/member/cluster/bootstrap_world.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "server/member/cluster/hello.h"
#include "server/member/cluster/join.h"

namespace kv::cluster {
namespace {

std::vector<std::string> UrlsOf(const std::string& name) { return {"http://" + name + ":2380"}; }

std::vector<ListedMember> ListOf(const BootstrapWorld::Names& names) {
  std::vector<ListedMember> list;
  for (const std::string& name : names) list.push_back({.name = name, .peer_urls = UrlsOf(name)});
  return list;
}

std::string_view ToString(Bootstrap::Request::Kind kind) {
  switch (kind) {
    case Bootstrap::Request::Kind::kHello:
      return "hello";
    case Bootstrap::Request::Kind::kPrepare:
      return "prepare";
    case Bootstrap::Request::Kind::kJoin:
      return "join";
  }
  return "?";
}

std::string_view ToString(BootstrapWorld::PlatformCall platform_call) {
  switch (platform_call) {
    case BootstrapWorld::PlatformCall::kNone:
      break;
    case BootstrapWorld::PlatformCall::kReadMarker:
      return "read-marker";
    case BootstrapWorld::PlatformCall::kWriteMarker:
      return "write-marker";
    case BootstrapWorld::PlatformCall::kReadDesired:
      return "read-desired";
    case BootstrapWorld::PlatformCall::kReadNames:
      return "read-names";
  }
  return "?";
}

std::string_view ToString(BootstrapMarker::Phase phase) {
  switch (phase) {
    case BootstrapMarker::Phase::kNone:
      return "none";
    case BootstrapMarker::Phase::kForming:
      return "forming";
    case BootstrapMarker::Phase::kFormed:
      return "formed";
  }
  return "?";
}

}  // namespace

BootstrapWorld::Disk& BootstrapWorld::DiskOf(const std::string& name) {
  if (!disks_.contains(name)) {
    const uint64_t high = random_.Next();
    Identity blank;
    blank.node_uuid = MakeNodeUuid(high, random_.Next());
    disks_[name] = {.identity = blank, .bytes = EncodeIdentity(blank)};
  }
  return disks_.at(name);
}

void BootstrapWorld::Start(const std::string& name, const Flags& flags) {
  KV_CHECK(!Runs(name));
  effects_left_.erase(name);
  halted_.erase(name);
  const Disk& disk = DiskOf(name);
  Identity identity = DecodeIdentity(disk.bytes, name).value();
  ++identity.boot_epoch;
  Persist(name, identity);
  Process process{.flags = flags, .bootstrap = {}, .forming = {}, .life = ++lives_};
  BootstrapOptions options = OptionsOf(SlotOf(name), flags);
  options.backup = disk.backup;
  process.bootstrap =
      std::make_unique<Bootstrap>(std::move(options), &disk.identity, random_.Next());
  processes_[name] = std::move(process);
}

BootstrapOptions BootstrapWorld::OptionsOf(const std::string& name, const Flags& flags) const {
  std::vector<ListedMember> list = ListOf(flags.list);
  BootstrapOptions options;
  options.name = name;
  options.peer_urls = UrlsOf(name);
  options.client_urls = {"http://" + name + ":2379"};
  options.token_hash = HashToken(flags.token);
  options.version = "test";
  if (flags.mode == Flags::Mode::kList) {
    std::ranges::sort(list, {}, &ListedMember::name);
    options.config_hash = HashConfiguration(flags.token, list);
    options.list = std::move(list);
    return options;
  }
  Discovery& discovery = options.discovery.emplace();
  if (flags.mode == Flags::Mode::kJoin) discovery.join_list = std::move(list);
  discovery.pod_prefix = "kvd";
  discovery.pod_urls = UrlsOf;
  discovery.max_initial_members = flags.max_initial_members;
  discovery.has_marker = flags.marker;
  discovery.may_bootstrap_alone = flags.alone;
  discovery.replaces_ephemeral = true;
  return options;
}

std::string BootstrapWorld::KeyOf(const std::string& name) const {
  const std::pair<const std::string, Process>* newest = nullptr;
  for (const auto& entry : processes_) {
    if (SlotOf(entry.first) != name) continue;
    if (newest == nullptr || newest->second.life < entry.second.life) newest = &entry;
  }
  return newest == nullptr ? name : newest->first;
}

void BootstrapWorld::SetMarker(std::optional<BootstrapMarker> marker) {
  marker_down_ = !marker;
  if (!marker) return;
  forgotten_ = true;
  marker_ = *std::move(marker);
  marker_.version = std::to_string(++marker_version_);
}

void BootstrapWorld::Crash(const std::string& name) { processes_.erase(name); }

void BootstrapWorld::Wipe(const std::string& name) {
  KV_CHECK(!Runs(name));
  const auto at = disks_.find(name);
  if (at == disks_.end()) return;
  wiped_.insert(at->second.identity.node_uuid);
  disks_.erase(at);
}

void BootstrapWorld::Restore(const std::string& name, std::string backup) {
  Wipe(name);
  DiskOf(name).backup = std::move(backup);
}

void BootstrapWorld::Keep(const std::string& name) {
  kept_[name] = disks_.at(name);
  Wipe(name);
}

void BootstrapWorld::PutBack(const std::string& name) {
  KV_CHECK(!Runs(name));
  disks_[name] = kept_.at(name);
}

absl::Status BootstrapWorld::Forget(const std::string& name, uint64_t cluster_id) {
  Bootstrap::Output output = processes_.at(name).bootstrap->OnForgetRequest(cluster_id);
  absl::Status verdict = output.verdict;
  Carry(name, std::move(output), nullptr);
  return verdict;
}

void BootstrapWorld::Cut(const std::string& one, const std::string& other) {
  cuts_.insert({one, other});
  cuts_.insert({other, one});
}

const Bootstrap* BootstrapWorld::process(const std::string& name) const {
  const auto at = processes_.find(name);
  return at == processes_.end() ? nullptr : at->second.bootstrap.get();
}

std::optional<std::string> BootstrapWorld::halted(const std::string& name) const {
  const auto at = halted_.find(name);
  if (at == halted_.end()) return std::nullopt;
  return at->second;
}

void BootstrapWorld::Tick(const std::string& name) {
  if (Runs(name)) Carry(name, processes_.at(name).bootstrap->Tick(), nullptr);
  if (Runs(name)) TickForming(name);
}

void BootstrapWorld::TickForming(const std::string& name) {
  Process& process = processes_.at(name);
  const Identity& identity = process.bootstrap->identity();
  if (!process.bootstrap->IsMember() || !process.halt_error().ok()) return;
  const bool commits = CanCommit(identity.cluster_id);
  if (process.flags.marker) {
    if (!process.forming) {
      process.forming =
          std::make_unique<BootstrapMarkerProtocol>(identity.cluster_id, identity.formed);
    }
    CarryForming(name, process.forming->Tick(commits && identity.record.has_value()));
  }
  if (!Serves(name) || !served_.insert(identity.cluster_id).second) return;
  if (process.flags.mode != Flags::Mode::kList) {
    events_.push_back(fmt::format("{}: serves {}", name, NameOf(identity.cluster_id)));
  }
  if (served_.size() > 1 && !forgotten_ && process.flags.marker && broken_.empty()) {
    broken_ = "two clusters acknowledge writes";
  }
}

void BootstrapWorld::CarryForming(const std::string& name, BootstrapMarkerProtocol::Output output) {
  if (output.formed) {
    if (!Effect(name)) return;
    Identity identity = disks_.at(name).identity;
    identity.formed = true;
    Persist(name, identity);
  }
  if (output.read) AskPlatform(name, PlatformCall::kReadMarker, {});
  if (output.write) AskPlatform(name, PlatformCall::kWriteMarker, output.write);
  if (!output.warning.empty()) events_.push_back(name + ": warns: " + output.warning);
  if (output.superseded_by != 0) {
    events_.push_back(
        fmt::format("{}: ends, superseded by {}", name, NameOf(output.superseded_by)));
    return Crash(name);
  }
  if (!output.halt.ok()) processes_.at(name).marker_error = output.halt;
  NoteHalt(name);
}

NodeStatus BootstrapWorld::NodeStatusOf(const Process& process) {
  NodeStatus status = process.bootstrap->node_status();
  if (!process.marker_error.ok()) status.set_state(ToWire(State::kHalted));
  return status;
}

void BootstrapWorld::NoteHalt(const std::string& name) {
  const std::string_view now = Message(processes_.at(name).halt_error());
  if (now.empty() || halted_[name] == now) return;
  halted_[name] = now;
  events_.push_back(fmt::format("{}: halts: {}", name, now));
}

// Whether a quorum of the founders runs. Members that have joined later do not count.
bool BootstrapWorld::CanCommit(uint64_t cluster_id) const {
  const auto at = members_of_.find(cluster_id);
  if (at == members_of_.end()) return false;
  size_t voters = 0;
  size_t alive = 0;
  for (const InitialMember& initial_member : at->second.initial_members()) {
    if (initial_member.learner()) continue;
    ++voters;
    for (const auto& [name, process] : processes_) {
      const Identity& identity = process.bootstrap->identity();
      if (identity.node_uuid == initial_member.node_uuid() && identity.cluster_id == cluster_id &&
          identity.state == State::kMember && process.halt_error().ok()) {
        ++alive;
      }
    }
  }
  return alive > voters / 2;
}

bool BootstrapWorld::Serves(const std::string& name) const {
  const auto at = processes_.find(name);
  if (at == processes_.end() || !at->second.bootstrap->IsMember()) return false;
  const Process& process = at->second;
  return process.halt_error().ok() && CanCommit(process.bootstrap->identity().cluster_id) &&
         (!process.flags.marker || (process.forming && process.forming->formed()));
}

void BootstrapWorld::Drop(size_t index) {
  Packet packet = packets_.at(index);
  packets_.erase(packets_.begin() + static_cast<std::ptrdiff_t>(index));
  // These calls always get a response, so a lost packet becomes an error.
  if (packet.platform_call != PlatformCall::kNone) {
    if (!packet.is_answer) std::swap(packet.from, packet.to);
    packet.is_answer = true;
    packet.is_failure = true;
    TellPlatform(packet);
  } else if (packet.request.kind == Bootstrap::Request::Kind::kJoin) {
    if (packet.is_answer) std::swap(packet.from, packet.to);
    Fail(packet);
    Deliver(packets_.size() - 1);
  }
}

void BootstrapWorld::Double(size_t packet) {
  const Packet copy = packets_.at(packet);
  packets_.push_back(copy);
}

void BootstrapWorld::Deliver(size_t index) {
  const Packet packet = packets_.at(index);
  packets_.erase(packets_.begin() + static_cast<std::ptrdiff_t>(index));
  if (packet.platform_call != PlatformCall::kNone) {
    if (packet.is_answer) {
      TellPlatform(packet);
    } else {
      AnswerPlatform(packet);
    }
    return;
  }
  const std::string to = packet.is_answer ? packet.to : KeyOf(packet.to);
  const auto at = processes_.find(to);
  const bool cut = !packet.is_failure && cuts_.contains({packet.from, packet.to});
  if (at == processes_.end() || cut) {
    if (!packet.is_answer) Fail(packet);
    return;
  }
  Bootstrap& bootstrap = *at->second.bootstrap;
  if (packet.is_answer) {
    if (at->second.life != packet.life) return;
    const absl::Status refused = MakeStatus(absl::StatusCode::kUnavailable, "connection refused");
    const std::string from = SlotOf(packet.from);
    switch (packet.request.kind) {
      case Bootstrap::Request::Kind::kHello: {
        absl::StatusOr<NodeStatus> answer = refused;
        if (!packet.is_failure) answer = DecodeHelloResponse(EncodeHello(packet.node_status));
        Carry(to, bootstrap.OnHelloResponse(from, packet.request.round, answer), nullptr);
        return;
      }
      case Bootstrap::Request::Kind::kPrepare: {
        absl::Status answer = refused;
        if (!packet.is_failure) answer = *packet.verdict;
        Carry(to, bootstrap.OnPrepareResponse(from, *packet.request.record, answer), nullptr);
        return;
      }
      case Bootstrap::Request::Kind::kJoin: {
        absl::StatusOr<JoinAnswer> answer = refused;
        if (!packet.is_failure) {
          answer.emplace();
          answer->set_kind(packet.verdict->ok() ? JoinAnswer::GRANTED : JoinAnswer::RETRY);
          answer->set_reason(std::string(Message(*packet.verdict)));
          answer->set_cluster_id(packet.cluster_id);
          answer->set_member_id(packet.member_id);
        }
        Carry(to, bootstrap.OnJoinResponse(from, answer), nullptr);
        return;
      }
    }
  }
  switch (packet.request.kind) {
    case Bootstrap::Request::Kind::kHello:
      Carry(to, bootstrap.OnHelloRequest(packet.node_status), &packet);
      return;
    case Bootstrap::Request::Kind::kPrepare:
      Carry(to, bootstrap.OnPrepareRequest(*packet.request.record), &packet);
      return;
    case Bootstrap::Request::Kind::kJoin:
      AnswerJoin(packet);
      return;
  }
}

// Admits the disk as a leader with a quorum would. reconciler_test checks the leader's rules.
void BootstrapWorld::AnswerJoin(const Packet& packet) {
  const std::string to = KeyOf(packet.to);
  const Process& process = processes_.at(to);
  const Identity& identity = process.bootstrap->identity();
  Packet answer = packet;
  answer.from = to;
  answer.to = packet.from;
  answer.is_answer = true;
  answer.verdict = absl::OkStatus();
  if (!process.bootstrap->IsMember() || !CanCommit(identity.cluster_id)) {
    answer.verdict = absl::UnavailableError("there is no leader");
  } else {
    MemberId& id = joined_[identity.cluster_id][packet.node_status.node_uuid()];
    if (id == 0) id = random_.Next() | 1;
    answer.cluster_id = identity.cluster_id;
    answer.member_id = id;
  }
  packets_.push_back(std::move(answer));
}

void BootstrapWorld::AskPlatform(const std::string& name, PlatformCall platform_call,
                                 std::optional<BootstrapMarker> marker) {
  Packet packet;
  packet.from = name;
  packet.to = "platform";
  packet.platform_call = platform_call;
  packet.marker = std::move(marker);
  packet.life = processes_.at(name).life;
  packets_.push_back(std::move(packet));
}

void BootstrapWorld::AnswerPlatform(Packet packet) {
  std::swap(packet.from, packet.to);
  packet.is_answer = true;
  if (packet.platform_call == PlatformCall::kReadDesired) {
    packet.desired = desired_;
  } else if (packet.platform_call == PlatformCall::kReadNames) {
    packet.is_failure = names_down_;
    for (const auto& [key, disk] : disks_) packet.names.push_back(SlotOf(key));
  } else if (marker_down_) {
    packet.is_failure = true;
  } else if (packet.platform_call == PlatformCall::kReadMarker) {
    packet.marker = marker_;
    const auto reader = processes_.find(packet.to);
    packet.marker->ephemeral = reader != processes_.end() && reader->second.flags.ephemeral;
  } else if (packet.marker->version != marker_.version) {
    packet.verdict = absl::AbortedError("it changed meanwhile");
  } else {
    const bool was_formed = marker_.phase == BootstrapMarker::Phase::kFormed;
    if (was_formed && marker_.cluster_id != packet.marker->cluster_id) forgotten_ = true;
    marker_ = *packet.marker;
    marker_.version = std::to_string(++marker_version_);
    marked_.insert(marker_.cluster_id);
    events_.push_back(
        fmt::format("marker: {} {}", ToString(marker_.phase), NameOf(marker_.cluster_id)));
  }
  packets_.push_back(std::move(packet));
}

void BootstrapWorld::TellPlatform(const Packet& packet) {
  const auto at = processes_.find(packet.to);
  if (at == processes_.end() || at->second.life != packet.life) return;
  Process& process = at->second;
  absl::Status status = absl::OkStatus();
  if (packet.is_failure) status = MakeStatus(absl::StatusCode::kUnavailable, "it does not answer");
  if (packet.verdict) status = *packet.verdict;
  if (packet.platform_call == PlatformCall::kReadDesired) {
    DesiredCount desired = packet.desired;
    if (!status.ok()) desired = {.reason = std::string(Message(status))};
    Carry(packet.to, process.bootstrap->OnDesiredCount(desired), nullptr);
    return;
  }
  if (packet.platform_call == PlatformCall::kReadNames) {
    absl::StatusOr<Names> names = packet.names;
    if (!status.ok()) names = status;
    Carry(packet.to, process.bootstrap->OnNames(names), nullptr);
    return;
  }
  const absl::StatusOr<BootstrapMarker> read = status.ok()
                                                   ? absl::StatusOr<BootstrapMarker>(*packet.marker)
                                                   : absl::StatusOr<BootstrapMarker>(status);
  const bool reads = packet.platform_call == PlatformCall::kReadMarker;
  if (process.forming) {
    CarryForming(packet.to, reads ? process.forming->OnMarkerRead(read)
                                  : process.forming->OnMarkerWritten(status));
  } else {
    Carry(
        packet.to,
        reads ? process.bootstrap->OnMarkerRead(read) : process.bootstrap->OnMarkerWritten(status),
        nullptr);
  }
}

void BootstrapWorld::Fail(const Packet& packet) {
  Packet failure = packet;
  failure.from = packet.to;
  failure.to = packet.from;
  failure.is_answer = true;
  failure.is_failure = true;
  // A network error arises at the sender, so a cut link does not drop it.
  packets_.push_back(std::move(failure));
}

bool BootstrapWorld::Effect(const std::string& name) {
  if (!Runs(name)) return false;
  const auto at = effects_left_.find(name);
  if (at == effects_left_.end()) return true;
  if (at->second-- > 0) return true;
  events_.push_back(name + ": crashed");
  Crash(name);
  return false;
}

void BootstrapWorld::Carry(const std::string& name, Bootstrap::Output output, const Packet* asked) {
  if (output.persist) {
    if (!Effect(name)) return;
    Persist(name, *output.persist);
  }
  if (asked != nullptr) {
    if (!Effect(name)) return;
    Packet answer = *asked;
    answer.from = name;
    answer.to = asked->from;
    answer.is_answer = true;
    if (asked->request.kind != Bootstrap::Request::Kind::kHello) answer.verdict = output.verdict;
    answer.node_status = NodeStatusOf(processes_.at(name));
    if (!output.verdict.ok()) {
      events_.push_back(fmt::format("{}: refuses {}: {}", name, ToString(asked->request.kind),
                                    Message(output.verdict)));
    }
    packets_.push_back(std::move(answer));
  }
  if (output.write_marker) {
    if (!Effect(name)) return;
    AskPlatform(name, PlatformCall::kWriteMarker, output.write_marker);
  }
  if (output.read_marker) AskPlatform(name, PlatformCall::kReadMarker, {});
  if (output.read_desired) AskPlatform(name, PlatformCall::kReadDesired, {});
  if (output.read_names) AskPlatform(name, PlatformCall::kReadNames, {});
  for (Bootstrap::Request& request : output.requests) {
    if (!Effect(name)) return;
    const Process& process = processes_.at(name);
    Packet packet;
    packet.from = name;
    packet.to = request.to;
    packet.request = std::move(request);
    packet.node_status = NodeStatusOf(process);
    packet.life = process.life;
    packets_.push_back(std::move(packet));
  }
  NoteHalt(name);
  if (!output.halt.ok()) {
    halted_[name] = Message(output.halt);
    events_.push_back(fmt::format("{}: halts: {}", name, Message(output.halt)));
    Crash(name);
  }
}

void BootstrapWorld::Persist(const std::string& name, const Identity& identity) {
  Disk& disk = disks_.at(name);
  const auto at = processes_.find(name);
  CheckStep(disk.identity, identity,
            at != processes_.end() && at->second.flags.mode != Flags::Mode::kList,
            at != processes_.end() && at->second.flags.marker);
  CheckBackup(disk, identity);
  if (identity.state != disk.identity.state ||
      (identity.record && identity.record != disk.identity.record)) {
    const std::string which = identity.record ? " " + NameOf(identity.record->cluster_id()) : "";
    const InitialMember* self =
        identity.record ? FindInitialMember(*identity.record, SlotOf(name)) : nullptr;
    events_.push_back(fmt::format("{}: {}{}{}", name, cluster::ToString(identity.state), which,
                                  self != nullptr && self->learner() ? " as learner" : ""));
  }
  disk.identity = identity;
  disk.bytes = EncodeIdentity(identity);
}

void BootstrapWorld::CheckBackup(const Disk& disk, const Identity& after) {
  if (after.state != State::kMember || !broken_.empty()) return;
  if (!after.record) {
    const auto holds_it = [&disk](const InitialMember& initial_member) {
      return initial_member.backup() == disk.backup;
    };
    if (!disk.backup.empty() &&
        std::ranges::none_of(members_of_.at(after.cluster_id).initial_members(), holds_it)) {
      broken_ = "a disk with a backup joined a cluster that began without it";
    }
    return;
  }
  for (const InitialMember& initial_member : after.record->initial_members()) {
    if (!disk.backup.empty() && !initial_member.learner() &&
        initial_member.backup() != disk.backup) {
      broken_ = "a voter begins without the backup of another founder";
    }
    if (initial_member.node_uuid() == after.node_uuid && initial_member.backup() != disk.backup) {
      broken_ = "the founding record is wrong about the backup of a disk";
    }
  }
}

void BootstrapWorld::CheckStep(const Identity& before, const Identity& after, bool discovers,
                               bool uses_marker) {
  const auto law = [this](bool holds, const char* text) {
    if (!holds && broken_.empty()) broken_ = text;
  };
  law(after.node_uuid == before.node_uuid, "a disk keeps its uuid");
  law(after.boot_epoch >= before.boot_epoch, "the boot epoch never goes down");
  law(after.state >= before.state, "a disk never goes back");
  if (after.state == State::kMember && after.record && uses_marker) {
    law(marked_.contains(after.cluster_id),
        "a member exists only after the marker named its cluster");
  }
  law(after.formed || !before.formed, "what is formed stays formed");
  if (before.state == State::kMember) {
    law(after.cluster_id == before.cluster_id && after.member_id == before.member_id,
        "a member stays the member it is");
  }
  if (after.state == State::kPromised) {
    promised_by_[after.record->cluster_id()].insert(after.node_uuid);
  }
  if (after.state != State::kMember || before.state == State::kMember) return;
  if (!after.record) {
    law(joined_[after.cluster_id][after.node_uuid] == after.member_id, "who joined was granted it");
    return;
  }
  const BootstrapRecord& record = *after.record;
  // The coordinator's own promise and membership may be one write.
  if (record.initial_members_size() == 1) promised_by_[record.cluster_id()].insert(after.node_uuid);
  for (const InitialMember& initial_member : record.initial_members()) {
    law(promised_by_[record.cluster_id()].contains(initial_member.node_uuid()),
        "a member exists only after every founder promised");
  }
  for (const auto& entry : members_of_) {
    const uint64_t cluster_id = entry.first;
    const BootstrapRecord& other = entry.second;
    if (cluster_id == record.cluster_id()) {
      law(other == record, "all members know one founding record");
      continue;
    }
    const bool all_emptied =
        std::ranges::all_of(other.initial_members(),
                            [this](const InitialMember& initial_member) {
                              return wiped_.contains(initial_member.node_uuid());
                            }) &&
        std::ranges::none_of(disks_, [cluster_id](const auto& disk) {
          return disk.second.identity.cluster_id == cluster_id;
        });
    // With a single founder or a changing count, the marker decides which cluster may serve.
    // Without a marker, the operator is responsible.
    law(all_emptied || marker_decides_ ||
            (discovers && record.initial_members_size() == 1 && !names_decide_),
        "a second cluster is founded only when every disk of the first is gone");
  }
  members_of_[record.cluster_id()] = record;
}

std::string BootstrapWorld::NameOf(uint64_t cluster_id) {
  if (cluster_id == 0) return "none";
  auto at = std::ranges::find(named_, cluster_id);
  if (at == named_.end()) at = named_.insert(named_.end(), cluster_id);
  return fmt::format("F{}", at - named_.begin() + 1);
}

uint64_t BootstrapWorld::IdOf(const std::string& name) const {
  for (size_t i = 0; i < named_.size(); ++i) {
    if (name == fmt::format("F{}", i + 1)) return named_[i];
  }
  return 0;
}

std::string BootstrapWorld::DescribePacket(const Packet& packet) {
  const std::string_view what = packet.platform_call == PlatformCall::kNone
                                    ? ToString(packet.request.kind)
                                    : ToString(packet.platform_call);
  std::string text =
      fmt::format("{}->{} {}{}", packet.from, packet.to, what, packet.is_answer ? "-answer" : "");
  if (packet.platform_call != PlatformCall::kNone) {
    if (packet.marker) {
      text +=
          fmt::format(" {} {}", ToString(packet.marker->phase), NameOf(packet.marker->cluster_id));
    }
    return text + (packet.is_failure ? " failure" : packet.verdict ? " refused" : "");
  }
  if (packet.request.record) text += " " + NameOf(packet.request.record->cluster_id());
  if (packet.is_answer && packet.request.kind == Bootstrap::Request::Kind::kHello) {
    text += fmt::format(
        " {}", packet.is_failure ? "failure" : cluster::ToString(StateOf(packet.node_status)));
  }
  if (packet.verdict) text += packet.verdict->ok() ? " granted" : " refused";
  return text;
}

std::vector<std::string> BootstrapWorld::TakeEvents() { return std::exchange(events_, {}); }

}  // namespace kv::cluster
