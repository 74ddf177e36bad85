#include <kvd/lock.h>

#include "client/cpp/backend.h"

namespace kv::client {

pb::RangeRequest LockHolderRequest(const std::string& name) {
  pb::RangeRequest request = RequestFor(kvd::KeyRange::Prefix(name + '/'));
  request.set_sort_target(pb::RangeRequest::CREATE);
  request.set_sort_order(pb::RangeRequest::ASCEND);
  request.set_limit(1);
  return request;
}

// Uses a watch rather than the Observe RPC, because only a watch resumes without losing events.
absl::Status Backend::WatchLeader(const std::string& name, const std::stop_token& stop,
                                  const std::function<bool(const pb::RangeResponse&)>& each) const {
  // The leader that was last reported to `each`. An empty key means that there was no leader.
  std::optional<mvccpb::KeyValue> leader;
  bool keep_watching = true;
  const auto report = [&](const pb::ResponseHeader& header, const mvccpb::KeyValue& current) {
    const bool unchanged = leader && leader->key() == current.key() &&
                           leader->mod_revision() == current.mod_revision() &&
                           leader->value() == current.value();
    if (unchanged) return;
    leader = current;
    pb::RangeResponse response;
    *response.mutable_header() = header;
    if (!current.key().empty()) *response.add_kvs() = current;
    keep_watching = each(response);
  };
  // Reports a first leader, or the leader's new value. Ends the watch when the leader's key is
  // deleted, so that the loop below looks up the successor.
  const auto until_leader_leaves = [&](const pb::WatchResponse& response) {
    for (const mvccpb::Event& event : response.events()) {
      if (!leader->key().empty() && leader->key() != event.kv().key()) continue;
      if (!keep_watching || event.type() == mvccpb::Event::DELETE) return false;
      report(response.header(), event.kv());
    }
    return keep_watching;
  };
  while (keep_watching && !stop.stop_requested()) {
    const auto found = Call(kRange, LockHolderRequest(name));
    // Once a first result has been reported, retry transient errors indefinitely.
    if (leader && ClassifyError(Kind::kRead, found.status()).retry) continue;
    if (!found.ok()) return found.status();
    report(found->header(), found->kvs().empty() ? mvccpb::KeyValue() : found->kvs(0));
    if (!keep_watching) break;
    auto request = RequestFor<pb::WatchCreateRequest>(kvd::KeyRange::Prefix(name + '/'));
    request.set_start_revision(found->header().revision() + 1);
    absl::Status end = Watch(request, stop, until_leader_leaves);
    if (!end.ok() && !kvd::IsCompacted(end)) return end;
  }
  return keep_watching ? absl::CancelledError("the watch was stopped") : absl::OkStatus();
}

}  // namespace kv::client

absl::Status kvd::WatchLeader(const Client& client, const std::string& name,
                              const std::function<bool(const std::optional<KeyValue>&)>& each,
                              const std::stop_token& stop) {
  return kv::client::Backend::Of(client).WatchLeader(name, stop, [&each](const auto& found) {
    return found.kvs().empty() ? each(std::nullopt) : each(kv::client::FromProto(found.kvs(0)));
  });
}
