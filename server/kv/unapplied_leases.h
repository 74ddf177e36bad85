// The changes of leases that are committed, but that this member has not applied yet. With them, a
// leader can answer renewals while its apply loop is busy.
//
// The state machine may still refuse a committed command. So nothing is predicted while an alarm
// changes, nor for a revocation whose permission no member has checked. A prediction can then be
// wrong only if a user's login, permissions or share of leases change at that moment. Neither error
// gives a lock two holders: a living lease is reported as ended, or a lease without keys is
// renewed.
//
// The log in memory bounds the size. Not thread-safe; LeaseManager owns it.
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
    bool authorized = false;  // Command.authorized.
    Index index = 0;
    Lease lease;  // Only the fields that the command has.
  };
  static std::vector<Change> ChangesOf(const Entry& entry);

  void Add(std::vector<Change> changes);  // Call it in the order of the log.
  void DropThrough(Index applied);

  // Predict returns the state of a lease after all changes. Read `applied` from the machine after
  // the last DropThrough. It does no harm if the machine has applied some of the changes by then.
  struct Prediction {
    std::optional<Lease> lease;  // It has the newest checkpoint, and is kept if `ended` is set.
    bool granted = false;        // An unapplied change creates the lease.
    bool ended = false;
    bool known = true;  // If false, only the state machine can tell whether the lease exists.
  };
  Prediction Predict(int64_t id, std::optional<Lease> applied) const;

 private:
  using Changes = std::multimap<int64_t, Change>;
  Changes by_lease_;
  std::deque<Changes::iterator> in_order_;
  size_t alarms_ = 0;  // The number of changes of the kind kAlarm.
};

}  // namespace kv
