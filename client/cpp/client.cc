#include <kvd/client.h>

#include <algorithm>
#include <climits>
#include <tuple>

#include "base/file.h"
#include "base/status.h"
#include "base/text.h"
#include "client/cpp/backend.h"
#include "client/cpp/range_reader.h"
#include "client/cpp/watcher.h"

namespace kv::client {
namespace {

// With kFirstAttemptTimeout, this decides how soon a hung member is left.
constexpr absl::Duration kConnectTimeout = absl::Seconds(3);
// A scan starts small because its values may be large, and a retry has to fetch the whole page.
constexpr int64_t kFirstPageKeys = 16;

pb::RequestOp OpToProto(const kvd::Op& op) {
  pb::RequestOp request;
  if (op.kind == kvd::Op::kGet) {
    *request.mutable_request_range() = RequestFor(op.range);
  } else if (op.kind == kvd::Op::kDelete) {
    *request.mutable_request_delete_range() = RequestFor<pb::DeleteRangeRequest>(op.range);
  } else {
    request.mutable_request_put()->set_key(op.range.begin);
    request.mutable_request_put()->set_value(op.value);
    request.mutable_request_put()->set_lease(op.lease);
  }
  return request;
}

absl::Status AddCredentials(const kvd::ClientOptions& options, Options& rpc) {
  if (!options.token_file.empty()) {
    ASSIGN_OR_RETURN(const std::string token, ReadWholeFile(options.token_file));
    rpc.token = WithoutLineEnd(token);
    rpc.token_file = options.token_file;
    return rpc.token.empty() ? InvalidArgument("the file {} is empty", rpc.token_file)
                             : absl::OkStatus();
  }
  rpc.user = options.user;
  rpc.password = options.password;
  if (options.password_file.empty()) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::string password, ReadWholeFile(options.password_file));
  rpc.password = WithoutLineEnd(password);
  rpc.password_file = options.password_file;
  return absl::OkStatus();
}

}  // namespace

pb::TxnRequest ToProto(const kvd::Txn& txn) {
  pb::TxnRequest request;
  for (const kvd::Compare& given : txn.when) {
    pb::Compare& compare = *request.add_compare();
    compare.set_key(given.key);
    // Both enums use the same values as the protocol.
    compare.set_target(static_cast<pb::Compare::CompareTarget>(given.field));
    compare.set_result(static_cast<pb::Compare::CompareResult>(given.relation));
    if (given.field == kvd::Compare::kVersion) compare.set_version(given.number);
    if (given.field == kvd::Compare::kCreateRevision) compare.set_create_revision(given.number);
    if (given.field == kvd::Compare::kModRevision) compare.set_mod_revision(given.number);
    if (given.field == kvd::Compare::kValue) compare.set_value(given.value);
  }
  for (const kvd::Op& op : txn.then) *request.add_success() = OpToProto(op);
  for (const kvd::Op& op : txn.otherwise) *request.add_failure() = OpToProto(op);
  return request;
}

kvd::KeyValue FromProto(mvccpb::KeyValue kv) {
  return {.key = std::move(*kv.mutable_key()),
          .value = std::move(*kv.mutable_value()),
          .create_revision = kv.create_revision(),
          .mod_revision = kv.mod_revision(),
          .version = kv.version(),
          .lease = kv.lease()};
}

kvd::Client Backend::ToClient() && {
  kvd::Client client;
  client.backend_ = std::make_shared<Backend>(std::move(*this));
  return client;
}

absl::Status Backend::Watch(pb::WatchCreateRequest request, const std::stop_token& stop,
                            const std::function<bool(const pb::WatchResponse&)>& each) const {
  // Progress notifications advance the revision at which an idle watch would resume after a
  // reconnect, so that it doesn't fall behind compaction.
  request.set_progress_notify(true);
  // A start revision is only meaningful in the cluster it came from. An ID of 0 accepts any
  // cluster.
  const uint64_t expected = request.start_revision() == 0 ? 0 : cluster_id->load();
  Watcher watcher(rpc.get(), std::move(request), Watcher::Reconnect::kYes, expected);
  watcher.OnOutage(on_outage);
  const std::stop_callback cancel(stop, [&watcher] { watcher.Cancel(); });
  while (const auto response = watcher.Next()) {
    // A watch is canceled if the cluster ID changes. Keep the old ID in that case, so that the next
    // watch also fails unless the caller scans again first.
    const uint64_t id = response->header().cluster_id();
    if (id != 0 && !response->canceled()) *cluster_id = id;
    if (!response->events().empty() && !each(*response)) return absl::OkStatus();
  }
  return watcher.status().ok() ? absl::CancelledError("the watch was stopped") : watcher.status();
}

}  // namespace kv::client

namespace kvd {

namespace pb = etcdserverpb;
using kv::client::FromProto;
using kv::client::RequestFor;
using kv::client::ToProto;

KeyRange KeyRange::Key(std::string key) { return {.begin = std::move(key)}; }
KeyRange KeyRange::Prefix(const std::string& prefix) {
  return {prefix.empty() ? std::string(1, '\0') : prefix, kv::EndOfPrefix(prefix)};
}
Compare Compare::ModRevision(std::string key, Revision revision) {
  return {.key = std::move(key), .number = revision};
}
Compare Compare::Value(std::string key, std::string value) {
  return {.key = std::move(key), .field = kValue, .value = std::move(value)};
}
Op Op::Get(KeyRange range) { return {kGet, std::move(range)}; }
Op Op::Put(std::string key, std::string value, int64_t lease) {
  return {kPut, KeyRange::Key(std::move(key)), std::move(value), lease};
}
Op Op::Delete(KeyRange range) { return {kDelete, std::move(range)}; }

absl::StatusOr<Client> Client::Connect(const ClientOptions& options) {
  if (options.endpoints.empty()) return absl::InvalidArgumentError("no endpoints specified");
  if (options.timeout <= absl::ZeroDuration()) {
    return absl::InvalidArgumentError("the timeout must be a positive duration, such as 5s");
  }
  if (options.cert_file.empty() != options.key_file.empty()) {
    return absl::InvalidArgumentError("a client certificate and its key must be used together");
  }
  kv::client::Options rpc;
  rpc.endpoints = options.endpoints;
  RETURN_IF_ERROR(kv::client::AddCredentials(options, rpc));
  rpc.ca_file = options.ca_file;
  rpc.cert_file = options.cert_file;
  rpc.key_file = options.key_file;
  rpc.wait_for_ready = true;
  rpc.reconnects = true;
  // This limits the time spent connecting to all endpoints together.
  rpc.dial_timeout =
      std::min(options.timeout, kv::client::kConnectTimeout * std::ssize(rpc.endpoints));
  rpc.send_bytes_max = INT_MAX;  // Leave it to the server to limit the request size.
  for (const auto& [path, pem] :
       {std::tie(options.ca_file, rpc.ca_pem), std::tie(options.cert_file, rpc.cert_pem),
        std::tie(options.key_file, rpc.key_pem)}) {
    if (path.empty()) continue;
    ASSIGN_OR_RETURN(pem, kv::ReadWholeFile(path));
    if (pem.empty()) return absl::InvalidArgumentError("the file " + path + " is empty");
    rpc.tls = true;
  }
  RETURN_IF_ERROR(kv::client::RpcClient::Check(rpc));
  auto call = kv::client::SplitTimeout(options.timeout, rpc.endpoints.size());
  call.attempt_timeout = std::min(call.attempt_timeout, kv::client::kFirstAttemptTimeout);
  kv::client::Backend backend{.rpc = std::make_unique<kv::client::RpcClient>(rpc),
                              .call = call,
                              .restore_ends_locks = true};
  return std::move(backend).ToClient();
}

absl::StatusOr<Client> Client::FromEnvironment() {
  kv::Variables variables = kv::ProcessEnvironment();
  ClientOptions options{.ca_file = variables["KVCTL_CACERT"],
                        .cert_file = variables["KVCTL_CERT"],
                        .key_file = variables["KVCTL_KEY"],
                        .user = variables["KVCTL_USER"],
                        .password = variables["KVCTL_PASSWORD"],
                        .token_file = variables["KVCTL_TOKEN_FILE"]};
  if (std::string& list = variables["KVCTL_ENDPOINTS"]; !list.empty()) {
    std::erase(list, '"');  // Ignore double quotes, as kvctl does.
    options.endpoints = kv::SplitAtCommas(list);
  }
  if (const std::string& timeout = variables["KVCTL_COMMAND_TIMEOUT"]; !timeout.empty()) {
    // An invalid duration becomes zero, which Connect rejects.
    options.timeout = kv::ParseDuration(timeout).value_or(absl::ZeroDuration());
  }
  // Take the password from KVCTL_PASSWORD, else from KVCTL_USER (name:password), else from a file.
  if (!options.password.empty()) return Connect(options);
  if (const size_t colon = options.user.find(':'); colon != std::string::npos) {
    options.password = options.user.substr(colon + 1);
    options.user.resize(colon);
  } else {
    options.password_file = variables["KVCTL_PASSWORD_FILE"];
  }
  return Connect(options);
}

absl::StatusOr<std::optional<KeyValue>> Client::Get(const std::string& key) const {
  ASSIGN_OR_RETURN(auto found, backend_->Call(kv::client::kRange, RequestFor({key})));
  if (found.kvs().empty()) return std::nullopt;
  return FromProto(std::move(*found.mutable_kvs(0)));
}

absl::StatusOr<TxnResult> Client::Commit(const Txn& txn) const {
  const auto only_reads = [](const std::vector<Op>& ops) {
    return std::ranges::all_of(ops, [](const Op& op) { return op.kind == Op::kGet; });
  };
  const bool read_only = only_reads(txn.then) && only_reads(txn.otherwise);
  const auto& method = read_only ? kv::client::kReadOnlyTxn : kv::client::kTxn;
  ASSIGN_OR_RETURN(const auto response, backend_->Call(method, ToProto(txn)));
  TxnResult result{.succeeded = response.succeeded(), .revision = response.header().revision()};
  for (const pb::ResponseOp& op : response.responses()) {
    for (const auto& pair : op.response_range().kvs()) result.found.push_back(FromProto(pair));
    result.deleted += op.response_delete_range().deleted();
  }
  return result;
}

absl::StatusOr<Revision> Client::Scan(const KeyRange& range,
                                      const std::function<bool(const KeyValue&)>& each,
                                      Revision at) const {
  pb::RangeRequest request = RequestFor(range);
  request.set_revision(std::max<Revision>(at, 0));
  kv::client::RangeReader reader(backend_->rpc.get(), request, backend_->call,
                                 kv::client::kFirstPageKeys);
  for (;;) {
    ASSIGN_OR_RETURN(const mvccpb::KeyValue* pair, reader.Next());
    if (pair != nullptr && each(FromProto(*pair))) continue;
    *backend_->cluster_id = reader.cluster_id();
    return reader.revision();
  }
}

absl::Status Client::Watch(const KeyRange& range, Revision from,
                           const std::function<bool(const std::vector<Event>&)>& each,
                           const std::stop_token& stop) const {
  auto request = RequestFor<pb::WatchCreateRequest>(range);
  request.set_start_revision(from);
  return backend_->Watch(request, stop, [&each](const pb::WatchResponse& response) {
    std::vector<Event> events;
    for (const mvccpb::Event& event : response.events()) {
      // A response can span several revisions, but `each` gets one revision at a time.
      if (!events.empty() && events[0].kv.mod_revision != event.kv().mod_revision()) {
        if (!each(events)) return false;
        events.clear();
      }
      events.push_back({event.type() == mvccpb::Event::DELETE, FromProto(event.kv())});
    }
    return each(events);
  });
}

}  // namespace kvd
