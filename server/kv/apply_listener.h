// Interface for a component that is notified of every applied revision: the watch hub.
#pragma once

#include <vector>

#include "storage/mvcc/mvcc.h"

namespace kv {

// The revisions (before, after]. They are readable from now on.
struct AppliedRevisions {
  Revision before = 0;
  Revision after = 0;
  // True if `events` has every change of these revisions. Otherwise the listener must read the
  // changes from the history, for example after WantsEvents() was false or a snapshot was
  // installed.
  bool complete = false;
  std::vector<RevisionEvents> events;
};

class ApplyListener {
 public:
  virtual ~ApplyListener() = default;
  // Whether the machine should collect events. It asks before and after it writes each batch. So
  // once this returns true, OnApplied covers every revision that becomes readable later.
  virtual bool WantsEvents() const = 0;
  // Called on the apply loop, in order of revisions.
  virtual void OnApplied(AppliedRevisions applied) = 0;
};

}  // namespace kv
