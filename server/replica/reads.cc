#include "server/replica/reads.h"

#include <algorithm>
#include <iterator>
#include <memory>
#include <span>
#include <utility>

#include "absl/container/inlined_vector.h"
#include "base/coverage.h"

namespace kv {
namespace {

// Reads are answered in groups, so that the cache misses for their keys overlap.
constexpr size_t kGroupReads = 32;

void AnswerGroup(const StateMachine& machine, std::span<Reads::Read> reads, ReadResult result) {
  absl::InlinedVector<std::string_view, kGroupReads> keys;
  for (const Reads::Read& read : reads) {
    if (!read.key.empty()) keys.push_back(read.key);
  }
  if (!keys.empty()) machine.Prefetch(keys);
  for (Reads::Read& read : reads) read.completion.Answer(result);
}

}  // namespace

Phases Reads::Round::PhasesUntil(absl::Duration now) const {
  const absl::Duration granted = std::min(granted_at, now);
  return {.followers_ms = Millis(granted - std::min(started_at, now)),
          .apply_ms = Millis(now - granted)};
}

void Reads::StartRound() {
  if (next_round_.reads.empty() || paused_) return;
  next_round_.started_at = loop_.Now();
  confirming_.emplace(next_id_, std::exchange(next_round_, {}));
  core_.Read(next_id_++);
}

void Reads::OnGranted(const raft::ReadGrant& grant) {
  auto round = confirming_.extract(grant.id);
  if (!round || round.mapped().reads.empty()) return;
  if (grant.index <= core_.applied()) return Succeed(round.mapped());
  std::vector<Read>& reads = round.mapped().reads;
  for (Read& read : reads) {
    if (!read.awaits_apply) loop_.Answer(read.completion, {.index = core_.applied()});
  }
  std::erase_if(reads, [](const Read& read) { return !read.completion; });
  if (reads.empty()) return;
  COVER("replica.read_waits_for_apply");
  round.mapped().granted_at = loop_.Now();
  granted_.emplace(grant.index, std::move(round.mapped()));
}

// Moves the reads of a dropped round to the next round. That round has a new id, so a late reply to
// the old one confirms nothing. It starts only after a tick or a leader change, because without a
// leader the core would drop it again at once.
void Reads::OnDropped(raft::ReadId id) {
  auto round = confirming_.extract(id);
  if (!round) return;
  COVER("replica.read_round_dropped");
  std::ranges::move(round.mapped().reads, std::back_inserter(next_round_.reads));
  paused_ = true;
}

void Reads::OnApplied() {
  while (!granted_.empty() && granted_.begin()->first <= core_.applied()) {
    Succeed(granted_.begin()->second);
    granted_.erase(granted_.begin());
  }
}

void Reads::Succeed(Round& round) {
  const ReadResult result{.index = core_.applied(), .phases = round.PhasesUntil(loop_.Now())};
  const auto reads = std::make_shared<std::vector<Read>>(std::move(round.reads));
  for (size_t first = 0; first < reads->size(); first += kGroupReads) {
    const auto group =
        std::span(*reads).subspan(first, std::min(kGroupReads, reads->size() - first));
    loop_.Answer(group.size(), [&machine = machine_, reads, group, result] {
      AnswerGroup(machine, group, result);
    });
  }
}

void Reads::OnTick() {
  const auto error = core_.status().leader == 0 ? ReplicaError::kNoLeader : ReplicaError::kUnknown;
  const auto expire = [this, error, now = loop_.Now()](Round& round) {
    for (Read& read : round.reads) {
      if (read.deadline > now) continue;
      COVER("replica.read_outlives_its_deadline");
      if (metrics_.read_failed) metrics_.read_failed();
      loop_.Answer(read.completion, {.error = error, .phases = round.PhasesUntil(now)});
    }
    std::erase_if(round.reads, [](const Read& read) { return !read.completion; });
  };
  expire(next_round_);
  for (auto& [id, round] : confirming_) expire(round);
  for (auto& [index, round] : granted_) expire(round);
  std::erase_if(granted_, [](const auto& round) { return round.second.reads.empty(); });
  Resume();
}

}  // namespace kv
