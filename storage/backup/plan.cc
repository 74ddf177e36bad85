#include "storage/backup/plan.h"

#include <fmt/ranges.h>

#include <algorithm>
#include <ranges>
#include <set>
#include <utility>

#include "base/status.h"

namespace kv::backup {
namespace {

// A segment that spans more time than this is assumed to contain a forward clock jump.
constexpr absl::Duration kClockJump = absl::Hours(24);
constexpr size_t kChainsInMessageMax = 5;
constexpr size_t kIgnoredMessagesMax = 16;

// A place in a chain where the entries' times cross the target time.
struct Crossing {
  Point start;
  const Segment* segment = nullptr;  // The segment after `start`, or null at the end of the chain.

  bool Jumps() const { return segment != nullptr && segment->to.time - start.time > kClockJump; }
};

std::vector<Crossing> FindCrossings(const std::vector<Chain>& chains, absl::Time time) {
  std::vector<Crossing> crossings;
  for (const Chain& chain : chains) {
    Point at = chain.begin;
    // If this chain begins exactly at `time`, it supersedes a match at the end of an earlier chain.
    if (at.time == time && !crossings.empty() && crossings.back().segment == nullptr) {
      crossings.pop_back();
    }
    for (const Segment& segment : chain.segments) {
      // Take the earlier start time, because the clock may have gone back between two segments.
      const absl::Time since =
          segment.from.index == at.index ? std::min(at.time, segment.from.time) : at.time;
      if (since <= time && time < segment.to.time) crossings.push_back({at, &segment});
      at = segment.to;
    }
    if (at.time <= time && time <= chain.end.time) crossings.push_back({at});
  }
  // A forward clock jump crosses many times at which the cluster was never really in that state, so
  // ignore such a crossing unless it is the newest.
  if (!crossings.empty()) {
    const auto newest = crossings.end() - 1;
    crossings.erase(std::remove_if(crossings.begin(), newest, std::mem_fn(&Crossing::Jumps)),
                    newest);
  }
  return crossings;
}

// Whether some entry after `point` has a time at or before `time`.
bool GoesBackTo(absl::Time time, const Point& point, const std::vector<Chain>& chains) {
  const auto is_back = [&](const Point& at) { return at.index > point.index && at.time <= time; };
  return std::ranges::any_of(chains, [&](const Chain& chain) {
    return is_back(chain.begin) || std::ranges::any_of(chain.segments, is_back, &Segment::to);
  });
}

}  // namespace

std::optional<absl::Time> ParseTargetTime(const std::string& text, absl::Time now) {
  constexpr std::string_view kAgo = " ago";
  if (text.ends_with(kAgo)) {
    const auto ago = ParseDuration(text.substr(0, text.size() - kAgo.size()));
    return ago && *ago >= absl::ZeroDuration() ? std::optional(now - *ago) : std::nullopt;
  }
  absl::Time time;
  if (!absl::ParseTime(absl::RFC3339_full, text, &time, nullptr)) return std::nullopt;
  if (time == absl::InfiniteFuture() || time == absl::InfinitePast()) return std::nullopt;
  return time;
}

uint64_t Plan::stored_bytes() const {
  uint64_t bytes = manifest.snapshot.TotalBytes();
  for (const Segment& segment : segments) bytes += segment.stored_bytes;
  return bytes;
}

absl::StatusOr<Planner> Planner::Open(const Repository& repository) {
  Planner planner(repository);
  // Read the `head` object first, so that the listings include every object that `head` covers.
  ASSIGN_OR_RETURN(planner.head_result_, repository.ReadHead());
  ASSIGN_OR_RETURN(planner.bases_, repository.ListBases());
  ASSIGN_OR_RETURN(planner.segments_, repository.ListSegments(0));
  // If the keyring doesn't authenticate `head`, try it on the bases, newest first. If it decrypts a
  // base, the key is right, so `head` may be forged and is discarded.
  Index authenticated_through =
      planner.head_result_.authentic.ok() ? planner.head_result_.head->last.index : 0;
  planner.has_key_ = planner.head_result_.authentic.ok();
  for (const Base& base : planner.bases_ | std::views::reverse) {
    if (planner.has_key_) break;
    authenticated_through = base.at.index;
    planner.has_key_ = repository.ReadManifest(base).ok();
  }
  if (planner.has_key_ && !planner.head_result_.authentic.ok()) planner.head_result_.head.reset();
  if (planner.has_key_) planner.IgnoreForged(authenticated_through);
  return planner;
}

// Drops forged objects. To limit the downloads, it authenticates only the suspicious ones: objects
// past the log index `authenticated_through`, and segments that the next segment makes redundant.
void Planner::IgnoreForged(Index authenticated_through) {
  const auto fails_authentication = [this](const auto& object) {
    const absl::Status read = repository_.Authenticate(object.Name());
    if (IsUnreadable(read) && ignored_.size() < kIgnoredMessagesMax) {
      ignored_.push_back(fmt::format(
          "{}; ignoring it, including any writes that no other object contains", Message(read)));
    }
    return IsUnreadable(read);
  };
  std::erase_if(segments_, [&](const Segment& one) {
    return one.to.index > authenticated_through && fails_authentication(one);
  });
  std::erase_if(bases_, [&](const Base& one) {
    return one.at.index > authenticated_through && fails_authentication(one);
  });
  for (auto it = segments_.begin(); segments_.end() - it > 1;) {
    const Index previous_end = it == segments_.begin() ? 0 : (it - 1)->to.index;
    const bool redundant = (it + 1)->from.index <= std::max(it->from.index, previous_end);
    if (redundant && fails_authentication(*it)) {
      it = segments_.erase(it);
    } else {
      ++it;
    }
  }
}

absl::StatusOr<Inventory> Planner::Inspect(Index scrub_from) {
  ASSIGN_OR_RETURN(Inventory inventory,
                   TakeInventory(repository_, {.head = head_result_.head.value_or(BackupHead()),
                                               .scrub_from = has_key_ ? scrub_from : 0,
                                               .without_key = !has_key_}));
  bases_ = inventory.bases;
  segments_ = inventory.segments;
  if (bases_.empty() && !inventory.corruption.empty()) why_no_base_ = inventory.corruption.front();
  return inventory;
}

std::vector<Chain> Planner::Chains() const {
  return FindChains(bases_, segments_, head_result_.head ? head_result_.head->last : Point());
}

absl::Status Planner::Avoid(const std::string& name, absl::Status error) {
  if (!absl::IsDataLoss(error) && !(has_key_ && NeedsOtherKey(error))) return error;
  const auto has_name = [&name](const auto& object) { return object.Name() == name; };
  std::erase_if(bases_, has_name);
  std::erase_if(segments_, has_name);
  corruption_.emplace_back(Message(error));
  first_corruption_.Update(kCorruptObjectTag.IsOn(error)
                               ? error
                               : kCorruptObjectTag.AddTo(error, repository_.UrlOf(name)));
  return error;
}

// Builds the error for a target that can't be restored. It lists the problems found so far, `why`,
// and the ranges that can be restored instead.
absl::Status Planner::CannotRestore(const std::string& why) const {
  std::vector<std::string> parts = corruption_;
  parts.erase(std::unique(parts.begin(), parts.end()), parts.end());  // Bases may share an error.
  if (!ignored_.empty()) parts.push_back(ignored_.front());
  if (!why_no_base_.empty()) parts.push_back(why_no_base_);
  if (!why.empty()) parts.push_back(why);
  if (!head_result_.head) {
    parts.push_back(
        fmt::format("{}, so the end of the backup is unknown", Message(head_result_.authentic)));
  }
  const std::vector<Chain> chains = Chains();
  std::vector<std::string> ranges;
  for (size_t i = chains.size() - std::min(chains.size(), kChainsInMessageMax); i < chains.size();
       ++i) {
    ranges.push_back(
        fmt::format("from {} to {}", PointText(chains[i].begin), PointText(chains[i].end)));
  }
  if (chains.size() > kChainsInMessageMax) ranges.emplace_back("in older ranges");
  parts.push_back(chains.empty()
                      ? fmt::format("{} has no usable base, so nothing can be restored",
                                    repository_.UrlOf(kBasesFolder))
                      : fmt::format("the backup is restorable {}", fmt::join(ranges, ", and ")));
  if (!chains.empty() &&
      (!head_result_.head || chains.back().end.index < head_result_.head->last.index)) {
    parts.push_back(fmt::format("to restore the latest intact state, use --to-revision={}",
                                chains.back().end.revision));
  }
  return OutOfRange("{}", fmt::join(parts, "; "));
}

absl::Status Planner::CheckComplete() const {
  const std::vector<Chain> chains = Chains();
  if (chains.empty() || !head_result_.head) return CannotRestore("");
  const Index end = chains.back().end.index;
  Index missing = head_result_.head->last.index;
  if (end >= missing) return absl::OkStatus();
  if (!corruption_.empty()) return CannotRestore("");
  for (const Segment& segment : segments_) {
    if (segment.to.index > end) missing = std::min(missing, segment.from.index);
  }
  return CannotRestore(
      fmt::format("the object {}_* is missing: no object contains log entries {} to {}",
                  repository_.UrlOf(kLogFolder + NumberName(missing)), end + 1, missing));
}

absl::StatusOr<Point> Planner::Search(const Segment& segment, Point start,
                                      const std::function<bool(const Point&)>& is_before) {
  const absl::StatusOr<std::string> bytes = repository_.ReadSegment(segment);
  RETURN_IF_ERROR(Avoid(segment.Name(), bytes.status()));
  std::string_view rest = *bytes;
  while (const std::optional<LoggedEntry> entry = TakeEntry(rest)) {
    if (entry->at.index <= start.index) continue;
    if (!is_before(entry->at)) break;
    start = entry->at;
  }
  return start;
}

absl::StatusOr<Point> Planner::FindTime(const std::vector<Chain>& chains, absl::Time time) {
  std::vector<Point> points;
  std::vector<std::string> places;
  for (const auto& [start, segment] : FindCrossings(chains, time)) {
    Point& point = points.emplace_back(start);
    if (segment != nullptr) {
      ASSIGN_OR_RETURN(
          point, Search(*segment, start, [time](const Point& at) { return at.time <= time; }));
    } else if (time > start.time) {
      // The target is after the chain's last entry. Only an authentic `head` proves that nothing
      // was written in between.
      RETURN_IF_ERROR(head_result_.authentic);
    }
    // Skip a second match with the same revision, because it does not make the time ambiguous.
    if (places.size() == 1 && points.front().revision == point.revision) continue;
    places.push_back(fmt::format("revision {} (object {})", point.revision,
                                 repository_.UrlOf(segment ? segment->Name() : kHeadObject)));
  }
  if (points.empty()) {
    return kNotCoveredTag.AddTo(
        CannotRestore(fmt::format("{} cannot be restored", TimeText(time))));
  }
  if (GoesBackTo(time, points.back(), chains)) {
    places.emplace_back("a later moment, which the backup does not cover");
  }
  if (places.size() == 1) return points.back();
  return OutOfRange(
      "the time {} is ambiguous because a clock in the cluster went backward: it "
      "matches {}; use --to-revision",
      TimeText(time), fmt::join(places, " and "));
}

absl::StatusOr<Point> Planner::FindRevision(const std::vector<Chain>& chains, Revision revision) {
  const auto is_before = [revision](const Point& at) { return at.revision <= revision; };
  for (const Chain& chain : chains | std::views::reverse) {
    if (revision < chain.begin.revision || revision > chain.end.revision) continue;
    if (revision == chain.end.revision) return chain.end;
    const auto segment = std::ranges::find_if_not(chain.segments, is_before, &Segment::to);
    const Point start = segment == chain.segments.begin() ? chain.begin : (segment - 1)->to;
    ASSIGN_OR_RETURN(const Point point, Search(*segment, start, is_before));
    if (point.revision == revision) return point;
    return OutOfRange(
        "revision {} cannot be restored because it is in the middle of a log entry "
        "that expired several leases; use --to-revision={}",
        revision, point.revision);
  }
  return kNotCoveredTag.AddTo(
      CannotRestore(fmt::format("revision {} cannot be restored", revision)));
}

absl::StatusOr<Plan> Planner::TryToChoose(const Target& target) {
  const std::vector<Chain> chains = Chains();
  Plan plan;
  if (target.time) {
    ASSIGN_OR_RETURN(plan.end, FindTime(chains, *target.time));
  } else if (target.revision) {
    ASSIGN_OR_RETURN(plan.end, FindRevision(chains, *target.revision));
  } else {
    RETURN_IF_ERROR(CheckComplete());
    RETURN_IF_ERROR(head_result_.authentic);
    plan.end = chains.back().end;
  }
  const Chain& chain = *std::ranges::find_if(
      chains, [&plan](const Chain& other) { return other.end.index >= plan.end.index; });
  for (const Base& base : chain.bases) {
    if (base.at.index <= plan.end.index) plan.base = base;
  }
  absl::StatusOr<BaseManifest> manifest = repository_.ReadManifest(plan.base);
  RETURN_IF_ERROR(Avoid(plan.base.Name(), manifest.status()));
  plan.manifest = *std::move(manifest);
  Index at = plan.base.at.index;
  for (const Segment& segment : chain.segments) {
    if (segment.to.index <= at || at >= plan.end.index) continue;
    plan.segments.push_back(segment);
    at = segment.to.index;
  }
  const RecordedHash hash = head_result_.authentic.ok() ? head_result_.head->hash : RecordedHash();
  if (hash.index > plan.base.at.index && hash.index <= plan.end.index) plan.hash = hash;
  return plan;
}

absl::StatusOr<Plan> Planner::Choose(const Target& target) {
  while (true) {
    const size_t corrupt_before = corruption_.size();
    absl::StatusOr<Plan> plan = TryToChoose(target);
    if (corruption_.size() != corrupt_before) continue;  // Plan again without the corrupt object.
    if (!absl::IsOutOfRange(plan.status()) || !has_key_) return plan;
    // Forged object names may have misled the planner. Retry with only the usable objects.
    Planner inspected = *this;
    if (!inspected.Inspect().ok()) return plan;
    // Inspect has listed the objects again, so drop those that this planner had already excluded or
    // never saw.
    const auto missing_from = [](const auto& usable) {
      std::set<std::string> names;
      for (const auto& object : usable) names.insert(object.Name());
      return [names](const auto& object) { return !names.contains(object.Name()); };
    };
    std::erase_if(inspected.bases_, missing_from(bases_));
    std::erase_if(inspected.segments_, missing_from(segments_));
    const absl::StatusOr<Plan> retried = inspected.TryToChoose(target);
    return retried.ok() ? retried : plan;
  }
}

}  // namespace kv::backup
