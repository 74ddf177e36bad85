// The interface through which the state machine tells the watch hub about applied revisions.
#pragma once

#include <vector>

#include "storage/mvcc/mvcc.h"

namespace kv {

// The revisions in (before, after], which have just become readable.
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
  // Whether the state machine should collect events and call OnApplied. The state machine asks
  // again after writing each batch, so a listener that starts returning true is notified of every
  // revision that becomes readable from then on.
  virtual bool WantsEvents() const = 0;
  // Called on the apply loop, in revision order.
  virtual void OnApplied(AppliedRevisions applied) = 0;
};

}  // namespace kv
