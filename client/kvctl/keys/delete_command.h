// The parts of `kvctl del` that also apply to a del in `kvctl txn`.
#pragma once

#include <optional>

#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

struct DeleteCommandArguments : DeleteArguments {
  bool dry_run = Bind(&dry_run, "dry-run",
                      "show what would be deleted, grouped by prefix, without deleting it");
  bool in_parts = Bind(&in_parts, "in-parts",
                       "split a large range into several requests, each with its own revision");
};

struct KvctlDeleteArguments : DeleteCommandArguments {
  std::optional<int64_t> if_mod_revision =
      Bind(&if_mod_revision, "if-mod-revision", "delete only if the key has this mod revision");
};

// Like DeleteRequestFrom, but requires --range to delete between two keys and --yes to delete all
// keys, so that a typo cannot delete far too much.
absl::StatusOr<pb::DeleteRangeRequest> GuardedDeleteFrom(const KvctlDeleteArguments& arguments);

// Prompts before a large deletion. Returns whether it prompted; fails if the user declines.
absl::StatusOr<bool> ConfirmDeletion(const RangeArguments& arguments, const Session& session,
                                     const pb::DeleteRangeRequest& request);

}  // namespace kv::kvctl
