#include "tests/sim/lockers.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "proto/etcd/election.pb.h"
#include "proto/etcd/lock.pb.h"

namespace kv::sim {
namespace {

constexpr Delay kLockerPause{.least = 5 * kMillisecond, .spread = 400 * kMillisecond};
constexpr Delay kLockerPatience{.least = 50 * kMillisecond, .spread = 3 * kSecond};
constexpr uint64_t kProclaimedBytesMax = 6000;

bool IsOldest(const Model& model, const std::string& key, int64_t revision) {
  const std::string name = key.substr(0, key.find('/'));
  const std::vector<Row> queue =
      model.Read({.kind = Kind::kRange, .key = name + "/", .end = name + "0"}, revision).rows;
  return !queue.empty() && std::ranges::min(queue, {}, &Row::create).key == key;
}

}  // namespace

void Lockers::Start(uint64_t clients) {
  for (uint64_t i = 0; i < clients; ++i) Think();
}

void Lockers::Think() {
  scheduler_.After(scheduler_.Draw(kLockerPause), [this] {
    if (stopped_) return;
    Host* host = cluster_->DrawServing();
    if (host == nullptr) return Think();
    const auto ttl = static_cast<int64_t>(2 + scheduler_.Below(4));
    // A member's clock may run a quarter too fast.
    const Candidate candidate{.lease = ++last_lease_,
                              .campaigns = scheduler_.Below(2) == 0,
                              .safe_until = scheduler_.now() + ttl * kSecond * 3 / 4};
    history_->Issue(*host, {.kind = Kind::kGrant, .lease = candidate.lease, .ttl = ttl},
                    absl::Seconds(2), [this, candidate](const Operation& grant) {
                      grant.outcome == Outcome::kAnswered ? Acquire(candidate) : Think();
                    });
  });
}

void Lockers::Acquire(Candidate candidate) {
  Host* host = cluster_->DrawServing();
  if (host == nullptr || stopped_) return Think();
  const auto waits = std::make_shared<bool>(true);
  std::shared_ptr<SimCall> call;
  if (!candidate.campaigns) {
    v3lockpb::LockRequest lock;
    lock.set_name("lock");
    lock.set_lease(candidate.lease);
    call = host->port().Ask<v3lockpb::LockResponse>(
        "/v3lockpb.Lock/Lock", AsRoot(), lock, [this, waits, candidate](const auto& locked) {
          if (!std::exchange(*waits, false)) return;
          if (!locked.ok()) return RetryOrGiveUp(candidate);
          const int64_t revision = locked->header().revision();
          holds_.push_back({.key = locked->key(), .first = revision, .last = revision});
          if (scheduler_.Below(8) == 0) return Think();
          v3lockpb::UnlockRequest unlock;
          unlock.set_key(locked->key());
          Keep(candidate, locked->key(), [this, unlock] {
            SendLater("/v3lockpb.Lock/Unlock", unlock.SerializeAsString(), [this] { Think(); });
          });
        });
  } else {
    v3electionpb::CampaignRequest campaign;
    campaign.set_name(kElectionName);
    campaign.set_lease(candidate.lease);
    call = host->port().Ask<v3electionpb::CampaignResponse>(
        "/v3electionpb.Election/Campaign", AsRoot(), campaign,
        [this, waits, candidate](const auto& won) {
          if (!std::exchange(*waits, false)) return;
          if (!won.ok()) return RetryOrGiveUp(candidate);
          holds_.push_back({.key = won->leader().key(),
                            .first = won->leader().rev(),
                            .last = cluster_->invariants().newest_revision()});
          Keep(candidate, won->leader().key(),
               [this, leader = won->leader()] { Lead(leader, scheduler_.Below(4)); });
        });
  }
  scheduler_.After(scheduler_.Draw(kLockerPatience), [this, waits, call, candidate] {
    if (!std::exchange(*waits, false)) return;
    // The member may learn only after the retry that its client has gone.
    scheduler_.After(scheduler_.Draw({.spread = kSecond}), [call] { call->Cancel(); });
    RetryOrGiveUp(candidate);
  });
}

void Lockers::RetryOrGiveUp(Candidate candidate) {
  if (scheduler_.now() >= candidate.safe_until || scheduler_.Below(4) == 0) return Think();
  scheduler_.After(kLockerPause.least, [this, candidate] { Acquire(candidate); });
}

void Lockers::Keep(Candidate candidate, std::string key, std::function<void()> then) {
  const Time pause = scheduler_.Draw(kLockerPause);
  scheduler_.After(pause, [this, candidate, key = std::move(key), then = std::move(then)] {
    const int64_t now = cluster_->invariants().newest_revision();
    if (scheduler_.now() < candidate.safe_until)
      holds_.push_back({.key = key, .first = now, .last = now});
    then();
  });
}

void Lockers::Lead(const v3electionpb::LeaderKey& leader, uint64_t proclamations) {
  if (proclamations == 0) {
    v3electionpb::ResignRequest resign;
    *resign.mutable_leader() = leader;
    return SendLater("/v3electionpb.Election/Resign", resign.SerializeAsString(),
                     [this] { Think(); });
  }
  v3electionpb::ProclaimRequest proclaim;
  *proclaim.mutable_leader() = leader;
  proclaim.set_value(std::string(scheduler_.Below(kProclaimedBytesMax), 'p'));
  SendLater("/v3electionpb.Election/Proclaim", proclaim.SerializeAsString(),
            [this, leader, proclamations] { Lead(leader, proclamations - 1); });
}

void Lockers::SendLater(std::string path, std::string request, std::function<void()> then) {
  const Time pause = scheduler_.Draw(kLockerPause);
  scheduler_.After(
      pause, [this, path = std::move(path), request = std::move(request), then = std::move(then)] {
        Host* host = cluster_->DrawServing();
        if (host == nullptr || stopped_) return then();
        host->port().Open(path, AsRoot(absl::Seconds(2)), request,
                          {.ended = [then](const absl::Status&) { then(); }});
      });
}

std::optional<std::string> Lockers::Check(const Model& model) const {
  for (const Hold& hold : holds_) {
    int64_t revision = hold.last;
    while (revision >= hold.first && !IsOldest(model, hold.key, revision)) --revision;
    if (revision >= hold.first) continue;
    return fmt::format("a client held {} at revision {}, although its key was not the oldest",
                       hold.key, hold.last);
  }
  return std::nullopt;
}

}  // namespace kv::sim
