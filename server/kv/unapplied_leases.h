// UnappliedLeases tracks lease changes that are committed but not yet applied on this member, so
// that the leader can answer renewals while its apply loop is busy.
//
// The state machine can still reject a committed command. So this class makes no prediction while
// an alarm change is pending, or for a revoke whose permissions were not checked before it was
// proposed. That leaves one way for a prediction to be wrong: the user's credentials, permissions
// or lease quota change at the same moment. Then a live lease is reported as expired, or a lease
// without keys is renewed; neither lets two clients hold the same lock.
//
// The size is bounded by the in-memory log. Not thread-safe; owned by LeaseManager.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <vector>

#include "base/entry.h"
#include "storage/mvcc/key_record.h"

namespace kv {

class UnappliedLeases {
 public:
  struct Change {
    enum class Kind : uint8_t { kGrant, kRevoke, kExpire, kCheckpoint, kAlarm };
    Kind kind = Kind::kGrant;
    bool authorized = false;  // The proposing member checked the permissions for this revoke.
    Index index = 0;
    Lease lease;  // Only the fields that the command specifies are set.
  };
  static std::vector<Change> ChangesOf(const Entry& entry);

  void Add(std::vector<Change> changes);  // Must be called in log order.
  void DropThrough(Index applied);

  // Predict returns a lease's state after all pending changes. `applied` must have been read from
  // the store after the last DropThrough; it may already reflect some of the pending changes.
  struct Prediction {
    std::optional<Lease> lease;  // Reflects the newest checkpoint. Remains set if `ended`.
    bool granted = false;        // An unapplied change creates the lease.
    bool ended = false;
    bool known = true;  // If false, only the state machine can tell whether the lease exists.
  };
  Prediction Predict(int64_t id, std::optional<Lease> applied) const;

 private:
  using Changes = std::multimap<int64_t, Change>;
  Changes by_lease_;
  std::deque<Changes::iterator> in_order_;
  size_t alarms_ = 0;  // The number of pending kAlarm changes.
};

}  // namespace kv
