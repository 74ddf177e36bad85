// Interface for a component that is notified of every applied revision: the watch hub.
#pragma once

#include <vector>

#include "storage/mvcc/mvcc.h"

namespace kv {

// The revisions (before, after]. They are readable from now on.
struct AppliedRevisions {
  Revision before = 0;
  Revision after = 0;
  // Whether `events` has all their changes. If not, the listener must read them from the history.
  // This happens if WantsEvents() was false when the commands were applied, or after a snapshot was
  // adopted.
  bool complete = false;
  std::vector<RevisionEvents> events;
};

class ApplyListener {
 public:
  virtual ~ApplyListener() = default;
  // Whether to collect events. The machine asks before and after each commit. So a listener that
  // starts to want events is notified of every revision that becomes readable afterwards.
  virtual bool WantsEvents() const = 0;
  // Called on the apply loop, in order of revisions.
  virtual void OnApplied(AppliedRevisions applied) = 0;
};

}  // namespace kv
