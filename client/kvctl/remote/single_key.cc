#include "client/kvctl/remote/single_key.h"

#include <fmt/format.h>

#include "base/wildcard_hint.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/remote/requests.h"

namespace kv::kvctl {
namespace {

// A hint is optional, so an error, such as a missing permission, counts as no keys.
int64_t CountForHint(const Session& session, const kvd::KeyRange& keys) {
  pb::RangeRequest request = client::RequestFor(keys);
  request.set_count_only(true);
  request.set_serializable(true);
  client::CallOptions call = session.call_options();
  call.diagnose = false;
  const auto answer = session.rpc()->CallAndWait(client::kRange, request, call);
  return answer.ok() ? answer.response.count() : 0;
}

}  // namespace

absl::Status CheckNotPattern(const Session& session, const kvd::KeyRange& keys) {
  const bool single = keys.end.empty();
  if (Quirks().lenient_arguments || WildcardHint(keys.begin).empty()) return absl::OkStatus();
  if (!single && keys.end != EndOfPrefix(keys.begin)) return absl::OkStatus();
  if (CountForHint(session, keys) > 0) return absl::OkStatus();
  const std::string key = GoQuoted(keys.begin);
  if (single) return InvalidArgument("key {} not found. {}", key, PrefixHint(session, keys.begin));
  return InvalidArgument("no key begins with {}. {}", key, WildcardHint(keys.begin));
}

void WarnOfPattern(const Session& session, const kvd::KeyRange& keys) {
  if (const absl::Status status = CheckNotPattern(session, keys); !status.ok()) Warn(Text(status));
}

std::string PrefixHint(const Session& session, const std::string& key) {
  if (const std::string hint = WildcardHint(key); !hint.empty()) return hint + " and add --prefix";
  const int64_t keys = CountForHint(session, kvd::KeyRange::Prefix(key));
  if (keys == 0) return "";
  return fmt::format("Add --prefix to select the {} with that prefix", CountOfKeys(keys));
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
