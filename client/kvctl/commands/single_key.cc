#include "client/kvctl/commands/single_key.h"

#include <fmt/format.h>

#include "client/kvctl/cli/requests.h"

namespace kv::kvctl {

std::string PrefixHint(const Session& session, const std::string& key) {
  if (key.ends_with('*')) return "`*` is not a wildcard here; remove it and add --prefix";
  pb::RangeRequest request = PrefixRequest(key);
  request.set_count_only(true);
  request.set_serializable(true);
  client::CallOptions call = session.call_options();
  call.diagnose = false;
  // The hint is optional, so ignore errors, such as a missing permission to read the whole prefix.
  const auto answer = session.rpc()->CallAndWait(client::kRange, request, call);
  if (!answer.ok() || answer.response.count() == 0) return "";
  return fmt::format("Add --prefix to select the {} with that prefix",
                     CountOfKeys(answer.response.count()));
}

int FailKeyNotFound(const Session& session, const std::string& key) {
  const std::string hint = PrefixHint(session, key);
  return Fail(kKeyNotFound,
              fmt::format("key {} not found{}{}", GoQuoted(key), hint.empty() ? "" : ". ", hint));
}

pb::TxnRequest IfModRevision(const std::string& key, int64_t mod_revision) {
  pb::TxnRequest request;
  pb::Compare& compare = *request.add_compare();
  compare.set_key(key);
  compare.set_target(pb::Compare::MOD);
  compare.set_mod_revision(mod_revision);
  pb::RangeRequest& read = *request.add_failure()->mutable_request_range();
  read.set_key(key);
  read.set_keys_only(true);
  return request;
}

int FailConflict(const std::string& key, int64_t mod_revision, const pb::TxnResponse& response) {
  std::string reason = "doesn't exist";
  if (response.responses_size() > 0 && response.responses(0).response_range().kvs_size() > 0) {
    const int64_t actual = response.responses(0).response_range().kvs(0).mod_revision();
    reason = mod_revision == 0 ? fmt::format("already exists, with mod revision {}", actual)
                               : fmt::format("has mod revision {}, not {}", actual, mod_revision);
  }
  return Fail(kConflict, fmt::format("key {} {}; nothing was changed", GoQuoted(key), reason));
}

}  // namespace kv::kvctl
