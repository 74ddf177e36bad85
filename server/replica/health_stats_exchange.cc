#include "server/replica/health_stats_exchange.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/coverage.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr absl::Duration kRoundInterval = absl::Seconds(1);
constexpr absl::Duration kHealthStatsTimeout = absl::Seconds(3);
constexpr absl::Duration kLongFlush = absl::Seconds(2);
constexpr size_t kSamplesKept = 5;

// Adds a sample, and returns the third highest one, which is the median of a full window. With
// fewer than three samples, returns the lowest.
absl::Duration AddSample(std::deque<absl::Duration>& window, absl::Duration sample) {
  window.push_back(sample);
  if (window.size() > kSamplesKept) window.pop_front();
  std::vector<absl::Duration> sorted(window.begin(), window.end());
  std::ranges::sort(sorted, std::greater<>());
  return sorted[std::min(sorted.size() - 1, kSamplesKept / 2)];
}

uint32_t ToWireMicros(absl::Duration time) {
  return static_cast<uint32_t>(std::clamp<int64_t>(absl::ToInt64Microseconds(time), 0, UINT32_MAX));
}

void EncodeSlowness(const Slowness& slowness, pb::HealthStatsResponse::Slowness* out) {
  out->set_cause(static_cast<uint32_t>(slowness.cause));
  out->set_delay(ToWireMicros(slowness.delay));
  out->set_outlier(slowness.outlier);
}

Slowness DecodeSlowness(const pb::HealthStatsResponse::Slowness& in) {
  if (in.cause() > static_cast<uint32_t>(SlowCause::kApply)) return {};
  return {.cause = static_cast<SlowCause>(in.cause()),
          .delay = absl::Microseconds(in.delay()),
          .outlier = in.outlier()};
}

HealthStats DecodeHealthStats(const pb::HealthStatsResponse& in, const raft::Members& members) {
  HealthStats health_stats{.sync_age = absl::Microseconds(in.sync_age()),
                           .sync_pending = absl::Microseconds(in.sync_pending()),
                           .last_apply_delay = absl::Microseconds(in.last_apply_delay()),
                           .priority = std::min(in.priority(), kLeaderPriorityMax),
                           .available = in.available(),
                           .slow = DecodeSlowness(in.slow()),
                           .backoff_expired = in.settled(),
                           .overload = DecodeSlowness(in.overload()),
                           .cooldown = absl::Microseconds(in.cooldown())};
  if (in.has_sync_time()) health_stats.sync_time = absl::Microseconds(in.sync_time());
  if (in.has_cpu_delay()) health_stats.cpu_delay = absl::Microseconds(in.cpu_delay());
  if (in.has_apply_delay()) health_stats.apply_delay = absl::Microseconds(in.apply_delay());
  if (in.has_disk_used()) health_stats.disk = {.used = in.disk_used(), .free = in.disk_free()};
  if (in.has_cpu_use()) health_stats.cpu.use = in.cpu_use() / 1e6;
  if (in.has_throttled()) health_stats.cpu.throttled = in.throttled() / 1e6;
  for (const auto& trip : in.round_trips()) {
    if (members.IsMember(trip.to()))
      health_stats.round_trips[trip.to()] = absl::Microseconds(trip.time());
  }
  return health_stats;
}

}  // namespace

HealthStatsExchange::HealthStatsExchange(const ReplicaOptions& options, Parts parts)
    : parts_(parts),
      self_(parts.core.self()),
      policy_(self_, options.raft.election_ticks * options.tick, parts.loop.Now()) {
  facts_.members = parts_.core.members();
  facts_.health_stats[self_] = {.priority = options.leader_priority, .backoff_expired = false};
}

std::string HealthStatsExchange::Serve(bool probe_disk) {
  const HealthStats& own = Refresh();
  pb::HealthStatsResponse out;
  if (own.sync_time) out.set_sync_time(ToWireMicros(*own.sync_time));
  out.set_sync_age(ToWireMicros(own.sync_age));
  out.set_sync_pending(ToWireMicros(own.sync_pending));
  if (own.cpu_delay) out.set_cpu_delay(ToWireMicros(*own.cpu_delay));
  // These two ratios are sent in millionths, which is the same as microseconds per second.
  if (own.cpu.use) out.set_cpu_use(ToWireMicros(absl::Seconds(*own.cpu.use)));
  if (own.cpu.throttled) out.set_throttled(ToWireMicros(absl::Seconds(*own.cpu.throttled)));
  for (const auto& [id, time] : own.round_trips) {
    auto* trip = out.add_round_trips();
    trip->set_to(id);
    trip->set_time(ToWireMicros(time));
  }
  if (own.apply_delay) out.set_apply_delay(ToWireMicros(*own.apply_delay));
  out.set_last_apply_delay(ToWireMicros(own.last_apply_delay));
  if (own.disk) {
    out.set_disk_used(own.disk->used);
    out.set_disk_free(own.disk->free);
  }
  out.set_priority(own.priority);
  out.set_available(own.available);
  EncodeSlowness(own.slow, out.mutable_slow());
  out.set_settled(own.backoff_expired);
  EncodeSlowness(own.overload, out.mutable_overload());
  out.set_cooldown(ToWireMicros(own.cooldown));
  if (parts_.replica.wall_clock)
    out.set_wall_clock(absl::ToUnixMicros(parts_.replica.wall_clock()));
  if (const auto time = parts_.board.ClusterTime(parts_.loop.Now())) {
    out.set_cluster_time(absl::ToUnixMicros(*time));
  }
  if (probe_disk) ProbeDisk();
  return out.SerializeAsString();
}

void HealthStatsExchange::ProbeDisk() {
  const SyncMeter& meter = parts_.log.meter();
  const bool idle = meter.pending() == absl::ZeroDuration() && meter.age() > kRoundInterval / 4;
  if (idle && !stopping_ && parts_.core.health() == raft::Health::kHealthy) parts_.log.ProbeDisk();
}

HealthStats& HealthStatsExchange::Refresh() {
  const raft::CoreStatus& status = parts_.core.status();
  facts_.now = parts_.loop.Now();
  facts_.health = parts_.core.health();
  facts_.stable_leader =
      status.established && status.members_committed && !status.members.IsJoint();
  facts_.disk_hangs = parts_.core.IsDiskHung();
  facts_.commit = parts_.core.commit();
  facts_.followers = parts_.core.Followers();
  HealthStats& own = facts_.health_stats.at(self_);
  own.sync_age = parts_.log.meter().age();
  own.sync_pending = parts_.log.meter().pending();
  own.disk = parts_.board.disk();
  own.available = !stopping_ && facts_.health == raft::Health::kHealthy && !behind_ &&
                  !parts_.board.full_standby();
  return own;
}

void HealthStatsExchange::Measure() {
  behind_ = parts_.core.applied() < mid_round_commit_;
  HealthStats& own = Refresh();
  const std::optional<absl::Duration> finished = parts_.log.meter().TakeMean();
  // If no sync finished in this round, sample the running one. Its time so far is only a lower
  // bound, so use it only if it is already slow and cannot lower the median.
  if (finished || own.sync_pending >= std::max(kSlowDisk, own.sync_time.value_or(kSlowDisk)))
    own.sync_time = AddSample(sync_times_, finished.value_or(own.sync_pending));
  own.cpu_delay = AddSample(cpu_delays_, lateness_ / ticks_);
  lateness_ = absl::ZeroDuration();
  ticks_ = 0;
  if (parts_.replica.cpu_load) own.cpu = parts_.replica.cpu_load();
  // Replace the throttled fraction by its recent median. AddSample needs it as a duration.
  if (std::optional<double>& share = own.cpu.throttled; share) {
    share = absl::ToDoubleSeconds(AddSample(throttles_, absl::Seconds(*share)));
  }
  own.last_apply_delay = parts_.applier.TakeLongestWait();
  // Count a long state machine flush as apply delay. Like slow applying, it holds up writes on a
  // leader, because the log can't drop entries until the flush ends.
  const absl::Duration flush = facts_.now - parts_.pacer.flush_began();
  if (parts_.pacer.flushing() && flush >= kLongFlush) {
    own.last_apply_delay = std::max(own.last_apply_delay, flush);
  }
  own.apply_delay = AddSample(apply_delays_, own.last_apply_delay);
  const auto gone = [this](const auto& each) {
    return each.first != self_ && !facts_.members.IsMember(each.first);
  };
  std::erase_if(facts_.health_stats, gone);
  std::erase_if(own.round_trips, gone);
  std::erase_if(peers_, gone);
  std::erase_if(stopping_since_, gone);
  facts_.up_to_date.clear();
  for (const raft::FollowerStatus& follower : facts_.followers) {
    if (follower.connected() && follower.match >= mid_round_commit_) {
      facts_.up_to_date.insert(follower.id);
    }
  }
}

void HealthStatsExchange::Publish() {
  ClusterHealthStats health_stats = policy_.Summarize(facts_);
  const Index before = applying_;
  applying_ = parts_.replica.machine->applying();
  const raft::Log& log = parts_.core.log();
  // If the same entry was being applied a round (one second) ago, report it as long-running.
  if (applying_ == before && applying_ > log.base().index)
    health_stats.long_entry = log.At(applying_);
  health_stats.clock_skew = clock_.skew();
  for (const auto& [id, since] : stopping_since_) health_stats.stopping.insert(id);
  parts_.board.PublishHealthStats(std::move(health_stats));
}

void HealthStatsExchange::OnTick(absl::Duration lateness) {
  lateness_ += lateness;
  ++ticks_;
  const absl::Duration now = parts_.loop.Now();
  if (now >= next_round_) {
    // Keep to the schedule if ticks are late, but don't catch up after a long pause.
    if (now - next_round_ >= kRoundInterval / 2) next_round_ = now;
    next_round_ += kRoundInterval;
    Measure();
    policy_.Observe(facts_);
    if (ReadOwnClock()) UpdateClusterTime();
    Publish();
    // If the local disk looks slow, request test syncs here and on the other members. In an idle
    // cluster, nothing else would show whether it has recovered or how the other disks compare.
    const bool disk_may_be_slow =
        !sync_times_.empty() && std::max(sync_times_.back(), *Refresh().sync_time) >= kSlowDisk;
    if (disk_may_be_slow) ProbeDisk();
    for (const MemberId id : facts_.members.All()) {
      if (id != self_) Poll(id, disk_may_be_slow || policy_.wants_probes());
    }
    parts_.core.SetPreferredSuccessor(policy_.PreferredSuccessor(facts_));
  }
  // Track the commit index only during the first half of the round. Measure then considers a member
  // behind if it has not reached that index half a round later.
  if (now <= next_round_ - kRoundInterval / 2) mid_round_commit_ = parts_.core.commit();
  TransferIfDue();
}

void HealthStatsExchange::Poll(MemberId id, bool probe_disk) {
  const std::vector<std::string> urls = parts_.peers.AddressOf(id).AllUrls();
  if (urls.empty()) return;
  Peer& peer = peers_[id];
  if (peer.in_flight) return;
  peer.in_flight = true;
  auto request = NewForward<pb::HealthStatsRequest>(parts_.peers.self(), id);
  request.set_probe_disk(probe_disk);
  parts_.replica.network->Call(
      urls[peer.failures % urls.size()], kHealthStatsCall, request.SerializeAsString(),
      kHealthStatsTimeout,
      parts_.loop.Bind([this, id, begun = parts_.loop.Now()](const auto& answer) {
        OnAnswer(id, begun, answer);
      }));
}

void HealthStatsExchange::OnAnswer(MemberId id, absl::Duration sent_at,
                                   const absl::StatusOr<std::string>& answer) {
  HealthStats& own = Refresh();
  Peer& peer = peers_[id];
  peer.in_flight = false;
  const auto response = ParseAnswer<pb::HealthStatsResponse>(answer);
  if (!response) {
    ++peer.failures;
    facts_.health_stats.erase(id);
    own.round_trips.erase(id);
    clock_.Forget(id);
    return;
  }
  facts_.health_stats[id] = DecodeHealthStats(*response, facts_.members);
  // Only an answer to a later poll shows that the member is back.
  if (const auto stop = stopping_since_.find(id);
      stop != stopping_since_.end() && stop->second < sent_at && response->available()) {
    stopping_since_.erase(stop);
  }
  AddSample(peer.trips, facts_.now - sent_at);
  // Use the shortest recent round trip, because a busy CPU inflates the others.
  own.round_trips[id] = std::ranges::min(peer.trips);
  ReadClocks(id, sent_at, *response);
  if (facts_.now < publish_early_until_) PublishEarly();
  TransferIfDue(id);
}

bool HealthStatsExchange::ReadOwnClock() {
  if (!parts_.replica.wall_clock) return false;
  const absl::Duration before = parts_.loop.Now();
  const absl::Time time = parts_.replica.wall_clock();
  clock_.OnWallClock(self_, {time, before, parts_.loop.Now()});
  return true;
}

void HealthStatsExchange::ReadClocks(MemberId id, absl::Duration sent_at,
                                     const pb::HealthStatsResponse& response) {
  if (!response.has_wall_clock() || !ReadOwnClock()) return;
  const absl::Duration now = parts_.loop.Now();
  clock_.OnWallClock(id, {absl::FromUnixMicros(response.wall_clock()), sent_at, now});
  if (response.has_cluster_time()) {
    clock_.OnClusterTime({absl::FromUnixMicros(response.cluster_time()), sent_at, now},
                         /*from_leader=*/id == parts_.core.status().leader);
  }
  UpdateClusterTime();
}

void HealthStatsExchange::UpdateClusterTime() {
  clock_.FollowQuorum(facts_.members);
  if (const auto origin = clock_.origin()) parts_.board.PublishClockOrigin(*origin);
}

void HealthStatsExchange::AnnounceStop() {
  stopping_ = true;
  OnPeerStopping(self_);
  for (const MemberId id : facts_.members.All()) {
    if (id == self_) continue;
    const auto request = NewForward<pb::HealthStatsRequest>(parts_.peers.self(), id);
    // A member that misses this call, or doesn't know it, finds out once the stop has happened.
    for (const std::string& url : parts_.peers.AddressOf(id).AllUrls()) {
      parts_.replica.network->Call(url, kStoppingCall, request.SerializeAsString(),
                                   kHealthStatsTimeout, [](const auto&) {});
    }
  }
}

void HealthStatsExchange::OnPeerStopping(MemberId id) {
  if (!facts_.members.IsMember(id)) return;
  if (!stopping_since_.insert_or_assign(id, parts_.loop.Now()).second) return;
  // Writes now depend on the other disks, so don't rely on reports that are two seconds old.
  publish_early_until_ = parts_.loop.Now() + kRoundInterval;
  for (const MemberId other : facts_.members.voters) {
    if (other != self_ && other != id) Poll(other, /*probe_disk=*/false);
  }
  PublishEarly();
}

void HealthStatsExchange::PublishEarly() {
  const std::shared_ptr<const ClusterHealthStats> last = parts_.board.Get().health_stats;
  if (last == nullptr) return;
  ClusterHealthStats health_stats = *last;
  health_stats.members = facts_.health_stats;
  for (const auto& [id, since] : stopping_since_) health_stats.stopping.insert(id);
  parts_.board.PublishHealthStats(std::move(health_stats));
  parts_.on_stop();
}

void HealthStatsExchange::OnShutdown() {
  stopping_ = facts_.shutting_down = true;
  TransferIfDue();
}

void HealthStatsExchange::OnRemovalDue(std::set<MemberId> remaining) {
  facts_.remaining = std::move(remaining);
  TransferIfDue();
  facts_.remaining.clear();
}

void HealthStatsExchange::TransferIfDue(MemberId just_answered) {
  const raft::CoreStatus& status = parts_.core.status();
  if (status.role != raft::Role::kLeader || status.successor != 0) return;
  Refresh();
  const std::optional<LeaderPolicy::Transfer> transfer = policy_.Decide(facts_);
  // Start a voluntary transfer only just after the successor has responded, so that the decision is
  // based on fresh statistics.
  if (!transfer || (!transfer->forced() && transfer->to != just_answered)) return;
  if (parts_.core.TransferLeadership(transfer->to) != raft::TransferRefusal::kNone) return;
  if (!transfer->forced()) COVER("leadership.hand_over");
  if (transfer->cause == LeaderPolicy::Cause::kHungDisk) COVER("leadership.hung_disk");
  if (transfer->cause == LeaderPolicy::Cause::kCorruption) COVER("repair.leader_steps_aside");
  policy_.OnTransferBegun(*transfer, facts_.now);
  transfer_reason_ = transfer->reason;
}

void HealthStatsExchange::OnStatusChange(const raft::CoreStatus& status) {
  facts_.members = status.members;
  // Clients arrive as soon as there is a leader, and their tokens need the cluster time. Poll the
  // other members for it now instead of waiting for the next round.
  const bool is_first_leader = status.leader != 0 && !had_leader_;
  if (is_first_leader) had_leader_ = true;
  if (is_first_leader && parts_.replica.wall_clock) {
    for (const MemberId id : facts_.members.All()) {
      if (id != self_) Poll(id, /*probe_disk=*/false);
    }
  }
  std::string reason = std::exchange(transfer_reason_, {});
  const bool transfer_started = status.successor != 0 && status.successor != successor_;
  successor_ = status.successor;
  if (transfer_started) {
    stepping_down_ = !parts_.core.IsDiskHung();
    if (reason.empty()) reason = "a client requested it with move-leader";
    spdlog::info("raft: transferring leadership to {} because {}",
                 MemberDisplayName(status.members, successor_), reason);
    parts_.board.PublishTransfer({status.term, successor_, std::move(reason)});
  }
  // Once another member replaces this one as leader, tell the policy whether that was intended.
  if (status.leader == self_) {
    was_leader_ = true;
    if (successor_ == 0) stepping_down_ = false;
  } else if (status.leader != 0 && was_leader_) {
    was_leader_ = false;
    policy_.OnDeposed(/*failed=*/!stepping_down_, parts_.loop.Now());
  }
}

}  // namespace kv
