#include "storage/mvcc/lineage.h"

#include <algorithm>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

absl::StatusOr<Lineage> Lineage::Read(const View& view) {
  ASSIGN_OR_RETURN(const auto row, view.GetMetadata(kLineageRow));
  Lineage lineage;
  lineage.applied_ = view.applied_state().applied;
  lineage.digest_ = view.applied_state().digest;
  ByteReader reader(row ? std::string_view(*row) : "");
  Landmark last;
  while (reader.ok() && !reader.AtEnd()) {
    last = {.at = {.index = reader.U64(), .term = reader.U64()},
            .digest = reader.U64(),
            .is_command = reader.U8() != 0};
    lineage.landmarks_.push_back(last);
  }
  // Discard the landmarks if they don't match the applied position. If the last landmark is a
  // command, the next one is due only in a new term, so the terms must match. Otherwise the very
  // next entry would have been a landmark, so the positions must match.
  const bool is_current =
      last.is_command ? last.at.term == lineage.applied_.term : last.at == lineage.applied_;
  if (!is_current) lineage.landmarks_.clear();
  return lineage;
}

std::string Lineage::Encode() const {
  std::string bytes;
  for (const Landmark& landmark : landmarks_) {
    for (const uint64_t number : {landmark.at.index, landmark.at.term, landmark.digest}) {
      PutU64(bytes, number);
    }
    PutU8(bytes, landmark.is_command);
  }
  return bytes;
}

bool Lineage::Advance(const Entry& entry, uint64_t digest, bool force) {
  constexpr size_t kLandmarksMax = 1024;
  const bool awaits_command = !landmarks_.empty() && !landmarks_.back().is_command;
  const bool is_landmark = force || entry.term != applied_.term || awaits_command;
  applied_ = entry.position();
  digest_ = digest;
  if (!is_landmark) return false;
  if (landmarks_.size() >= kLandmarksMax) landmarks_.erase(landmarks_.begin());
  landmarks_.push_back(
      {.at = applied_, .digest = digest, .is_command = entry.kind == EntryKind::kCommand});
  return true;
}

// Returns the last landmark at or before `index`. Returns null if there is none, or if `index` has
// not been applied yet.
const Lineage::Landmark* Lineage::Find(Index index) const {
  const auto next = std::ranges::partition_point(
      landmarks_, [index](const Landmark& landmark) { return landmark.at.index <= index; });
  if (next == landmarks_.begin() || index > applied_.index) return nullptr;
  return &*(next - 1);
}

uint64_t Lineage::LandmarkAt(Index index) const { return Find(index) ? Find(index)->digest : 0; }

Lineage::Match Lineage::Compare(const EntryClaim& claim) const {
  const auto same_if = [](bool same) { return same ? Match::kSame : Match::kDiverged; };
  if (claim.index > applied_.index) return Match::kNotAppliedYet;
  // Compare digests directly if we have one for exactly this index: at the applied position, or at
  // a landmark. Otherwise compare the terms and the preceding landmarks.
  if (claim.digest != 0 && claim.index == applied_.index) return same_if(claim.digest == digest_);
  const Landmark* local = Find(claim.index);
  if (local == nullptr) return Match::kUnknown;
  if (claim.digest != 0 && claim.index == local->at.index) {
    return same_if(claim.digest == local->digest);
  }
  if (claim.term != 0 && claim.term != local->at.term) return Match::kDiverged;
  return claim.landmark == 0 ? Match::kUnknown : same_if(claim.landmark == local->digest);
}

}  // namespace kv
