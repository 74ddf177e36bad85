// The parts of `kvctl put` that also apply to `kvctl txn` and `kvctl import`.
#pragma once

#include <optional>
#include <string>

#include "client/kvctl/remote/requests.h"

namespace kv::kvctl {

struct PutCommandArguments : PutArguments {
  std::optional<std::string> ttl =
      Bind(&ttl, "ttl", "delete the key after this time, such as 30s, 5m or 7d (default unit: s)");
  bool keep_ttl =
      Bind(&keep_ttl, "keep-ttl", "keep the key's expiry; fail if the key doesn't exist");
  bool if_absent = Bind(&if_absent, "if-absent", "write only if the key doesn't exist");
  std::optional<int64_t> if_mod_revision =
      Bind(&if_mod_revision, "if-mod-revision",
           "write only if the key has this mod revision (0: absent)");
};

// The options of a put that etcd's PutRequest can't express.
struct PutExtras {
  std::optional<int64_t> ttl_seconds = {};
  bool keep_ttl = false;
  std::optional<int64_t> if_mod_revision = {};
};

absl::StatusOr<PutExtras> PutExtrasFrom(const PutCommandArguments& arguments);
// Fails if `extras` contradict each other or `put`. Otherwise, applies --keep-ttl to `put`.
absl::Status ApplyPutExtras(const PutExtras& extras, etcdserverpb::PutRequest& put);

}  // namespace kv::kvctl
