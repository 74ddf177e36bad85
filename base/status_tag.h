// A tag on an error, for a property that its code does not express. Copies of a status keep the
// tag. A new status with the same text does not have it, and it is not sent to other processes.
#pragma once

#include "absl/status/status.h"
#include "absl/strings/cord.h"

namespace kv {

struct StatusTag {
  const char* name;  // The name must be unique in the program.

  absl::Status AddTo(absl::Status error) const {
    error.SetPayload(name, absl::Cord());
    return error;
  }
  bool IsOn(const absl::Status& status) const { return status.GetPayload(name).has_value(); }
};

}  // namespace kv
