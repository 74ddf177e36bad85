#include "tests/sim/client.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/lessor.h"
#include "server/kv/ttl_leases.h"
#include "storage/disk/disk_error.h"
#include "tests/sim/native.h"
#include "tests/sim/retriers.h"

namespace kv::sim {

using kv::Describe;

namespace {

using etcdserverpb::Compare;

void Encode(const Request& request, etcdserverpb::PutRequest* put) {
  put->set_lease(request.lease);
  put->set_key(request.key);
  put->set_value(request.value);
  put->set_prev_kv(request.previous);
}
void Encode(const Request& request, etcdserverpb::DeleteRangeRequest* erase) {
  erase->set_key(request.key);
  erase->set_range_end(request.end);
  erase->set_prev_kv(request.previous);
}
void Encode(const Request& request, etcdserverpb::RangeRequest* range) {
  range->set_key(request.key);
  range->set_range_end(request.end);
  range->set_revision(request.revision);
  range->set_limit(request.limit);
  range->set_count_only(request.count_only);
  range->set_serializable(request.serializable);
}
void Encode(const Condition& condition, etcdserverpb::Compare* compare) {
  compare->set_key(condition.key);
  switch (condition.relation) {
    case Condition::Relation::kEqual:
      compare->set_result(Compare::EQUAL);
      break;
    case Condition::Relation::kNotEqual:
      compare->set_result(Compare::NOT_EQUAL);
      break;
    case Condition::Relation::kGreater:
      compare->set_result(Compare::GREATER);
      break;
    case Condition::Relation::kLess:
      compare->set_result(Compare::LESS);
      break;
  }
  switch (condition.field) {
    case Condition::Field::kVersion:
      compare->set_target(Compare::VERSION);
      compare->set_version(condition.number);
      break;
    case Condition::Field::kCreate:
      compare->set_target(Compare::CREATE);
      compare->set_create_revision(condition.number);
      break;
    case Condition::Field::kMod:
      compare->set_target(Compare::MOD);
      compare->set_mod_revision(condition.number);
      break;
    case Condition::Field::kValue:
      compare->set_target(Compare::VALUE);
      compare->set_value(condition.value);
      break;
  }
}
void Encode(const Request& part, etcdserverpb::RequestOp* op) {
  if (part.kind == Kind::kPut) Encode(part, op->mutable_request_put());
  if (part.kind == Kind::kDelete) Encode(part, op->mutable_request_delete_range());
  if (part.kind == Kind::kRange) Encode(part, op->mutable_request_range());
}

// The path of the request's method, and its message.
std::pair<std::string_view, std::string> Encode(const Request& request) {
  if (request.method != NativeMethod::kNone) return EncodeNative(request);
  switch (request.kind) {
    case Kind::kPut: {
      etcdserverpb::PutRequest put;
      Encode(request, &put);
      return {"/etcdserverpb.KV/Put", put.SerializeAsString()};
    }
    case Kind::kDelete: {
      etcdserverpb::DeleteRangeRequest erase;
      Encode(request, &erase);
      return {"/etcdserverpb.KV/DeleteRange", erase.SerializeAsString()};
    }
    case Kind::kRange: {
      etcdserverpb::RangeRequest range;
      Encode(request, &range);
      return {"/etcdserverpb.KV/Range", range.SerializeAsString()};
    }
    case Kind::kTxn: {
      etcdserverpb::TxnRequest txn;
      for (const Condition& condition : request.conditions) Encode(condition, txn.add_compare());
      for (const Request& part : request.then) Encode(part, txn.add_success());
      for (const Request& part : request.otherwise) Encode(part, txn.add_failure());
      return {"/etcdserverpb.KV/Txn", txn.SerializeAsString()};
    }
    case Kind::kCompact: {
      etcdserverpb::CompactionRequest compact;
      compact.set_revision(request.revision);
      return {"/etcdserverpb.KV/Compact", compact.SerializeAsString()};
    }
    case Kind::kGrant: {
      etcdserverpb::LeaseGrantRequest grant;
      grant.set_id(request.lease);
      grant.set_ttl(request.ttl);
      return {"/etcdserverpb.Lease/LeaseGrant", grant.SerializeAsString()};
    }
    case Kind::kRevoke: {
      etcdserverpb::LeaseRevokeRequest revoke;
      revoke.set_id(request.lease);
      return {"/etcdserverpb.Lease/LeaseRevoke", revoke.SerializeAsString()};
    }
    case Kind::kAlarm:
      break;
  }
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(request.lifts ? etcdserverpb::AlarmRequest::DEACTIVATE
                                 : etcdserverpb::AlarmRequest::ACTIVATE);
  alarm.set_memberid(request.alarm.member);
  alarm.set_alarm(static_cast<etcdserverpb::AlarmType>(request.alarm.type));
  return {"/etcdserverpb.Maintenance/Alarm", alarm.SerializeAsString()};
}

Answer Decode(const etcdserverpb::RangeResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  for (const mvccpb::KeyValue& kv : response.kvs()) answer.rows.push_back(RowOf(kv));
  answer.count = response.count();
  answer.more = response.more();
  return answer;
}
Answer Decode(const etcdserverpb::PutResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  if (response.has_prev_kv()) answer.rows.push_back(RowOf(response.prev_kv()));
  return answer;
}
Answer Decode(const etcdserverpb::DeleteRangeResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  for (const mvccpb::KeyValue& kv : response.prev_kvs()) answer.rows.push_back(RowOf(kv));
  answer.count = response.deleted();
  return answer;
}
Answer Decode(const etcdserverpb::TxnResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  answer.succeeded = response.succeeded();
  for (const etcdserverpb::ResponseOp& op : response.responses()) {
    if (op.has_response_range()) answer.parts.push_back(Decode(op.response_range()));
    if (op.has_response_put()) answer.parts.push_back(Decode(op.response_put()));
    if (op.has_response_delete_range()) answer.parts.push_back(Decode(op.response_delete_range()));
  }
  return answer;
}

Answer Decode(const etcdserverpb::CompactionResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  return answer;
}
Answer Decode(const etcdserverpb::LeaseGrantResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  answer.count = response.ttl();
  return answer;
}
Answer Decode(const etcdserverpb::LeaseRevokeResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  return answer;
}
Answer Decode(const etcdserverpb::AlarmResponse& response) {
  Answer answer;
  answer.revision = response.header().revision();
  answer.count = response.alarms_size();
  return answer;
}

Answer Decode(Kind kind, const std::string& bytes) {
  switch (kind) {
    case Kind::kPut:
      return Decode(Parsed<etcdserverpb::PutResponse>(bytes));
    case Kind::kDelete:
      return Decode(Parsed<etcdserverpb::DeleteRangeResponse>(bytes));
    case Kind::kTxn:
      return Decode(Parsed<etcdserverpb::TxnResponse>(bytes));
    case Kind::kCompact:
      return Decode(Parsed<etcdserverpb::CompactionResponse>(bytes));
    case Kind::kGrant:
      return Decode(Parsed<etcdserverpb::LeaseGrantResponse>(bytes));
    case Kind::kRevoke:
      return Decode(Parsed<etcdserverpb::LeaseRevokeResponse>(bytes));
    case Kind::kAlarm:
      return Decode(Parsed<etcdserverpb::AlarmResponse>(bytes));
    case Kind::kRange:
      break;
  }
  return Decode(Parsed<etcdserverpb::RangeResponse>(bytes));
}

// Errors that promise that a write has not happened, and say nothing about the store.
bool IsNotServed(const absl::Status& status) {
  const ErrorDetails details = DetailsOf(status);
  const ErrorDetails::Reason reason = details.reason();
  return status != ConnectionBroke() && IsNotApplied(details) &&
         (absl::IsUnavailable(status) || reason == ErrorDetails::REASON_OVERLOADED ||
          reason == ErrorDetails::REASON_LEARNER);
}

Answer RefusalOf(const absl::Status& status) {
  const std::string_view text = Message(status);
  if (text.find("has been compacted") != text.npos) return {.refusal = Refusal::kCompacted};
  if (text.find("future revision") != text.npos) return {.refusal = Refusal::kFuture};
  constexpr std::pair<std::string_view, Refusal> kTexts[] = {
      {"etcdserver: requested lease not found", Refusal::kLeaseNotFound},
      {"etcdserver: lease already exists", Refusal::kLeaseExists},
      {"etcdserver: mvcc: database space exceeded", Refusal::kNoSpace},
      {"etcdserver: corrupt cluster", Refusal::kCorrupt},
  };
  for (const auto& [known, refusal] : kTexts) {
    if (text == known) return {.refusal = refusal};
  }
  FailRun(fmt::format("a valid request was refused: {}", Describe(status)));
}

}  // namespace

OperationId History::Issue(Host& host, Request request, absl::Duration deadline, Done done) {
  if (request.kind == Kind::kGrant) {  // The service would raise it, and the model does not.
    request.ttl =
        std::max(request.ttl, LeaseTtlMin(absl::Nanoseconds(cluster_->election_timeout())));
  }
  const OperationId id = Begin(std::move(request), std::move(done));
  if (cluster_->tracing()) {
    cluster_->Note(&host, fmt::format("gets request {}: {}", id, Describe(operation(id).request)));
  }
  api::Call call;
  call.timeout = deadline;
  call.principal = PrincipalFor(id);
  auto [path, message] = Encode(operation(id).request);
  const auto response = std::make_shared<std::string>();
  host.port().Open(path, std::move(call), std::move(message),
                   {.message = [response](const std::string& bytes) { *response += bytes; },
                    .ended = [this, id, response](
                                 const absl::Status& status) { Finish(id, status, *response); }});
  return id;
}

OperationId History::Begin(Request request, Done done) {
  const OperationId id = operations_.size() + 1;
  operations_.push_back({.id = id,
                         .invoked = cluster_->scheduler().now(),
                         .returned = {},
                         .request = std::move(request)});
  waiting_.push_back(std::move(done));
  ++open_;
  return id;
}

void History::SetAnswer(OperationId id, Answer answer) {
  Operation& operation = operations_[id - 1];
  operation.outcome = Outcome::kAnswered;
  operation.answer = std::move(answer);
  operation.returned = cluster_->scheduler().now();
}

void History::End(OperationId id) {
  Operation& operation = operations_[id - 1];
  operation.returned = cluster_->scheduler().now();
  --open_;
  if (operation.outcome == Outcome::kAnswered) ++answered_;
  if (Done done = std::move(waiting_[id - 1])) done(operation);
}

void History::Renew(Host& host, const std::vector<int64_t>& leases,
                    std::function<void(bool)> done) {
  const auto request = [](int64_t lease) {
    etcdserverpb::LeaseKeepAliveRequest message;
    message.set_id(lease);
    return message.SerializeAsString();
  };
  const auto call = std::make_shared<std::weak_ptr<SimCall>>();
  const auto renewed = [this, leases, begun = cluster_->scheduler().now(), call, done,
                        answered = std::make_shared<size_t>(0)](const std::string& bytes) {
    const auto response = Parsed<etcdserverpb::LeaseKeepAliveResponse>(bytes);
    if (response.id() != leases.at((*answered)++)) FailRun("renewals were answered out of order");
    if (response.ttl() > 0) {
      renewals_.push_back({.lease = response.id(),
                           .seconds = response.ttl(),
                           .invoked = begun,
                           .returned = cluster_->scheduler().now()});
    }
    if (*answered < leases.size()) return;
    call->lock()->Cancel();
    done(response.ttl() > 0);
  };
  const std::shared_ptr<SimCall> stream =
      host.port().Open("/etcdserverpb.Lease/LeaseKeepAlive", AsRoot(), request(leases.front()),
                       {.message = renewed,
                        .ended = [done = std::move(done)](const absl::Status&) { done(false); }});
  *call = stream;
  for (size_t i = 1; i < leases.size(); ++i) stream->Write(request(leases[i]));
}

void History::Finish(OperationId id, const absl::Status& status, const std::string& response) {
  Operation& operation = operations_[id - 1];
  if (operation.request.method != NativeMethod::kNone) {
    DecodeNative(status, response, operation);
  } else if (IsNotServed(status) || IsDiskError(status)) {
    operation.outcome = Outcome::kRefused;
  } else if (!absl::IsUnavailable(status)) {
    operation.outcome = Outcome::kAnswered;
    operation.answer = status.ok() ? Decode(operation.request.kind, response) : RefusalOf(status);
  }
  const Outcome outcome = operation.outcome;
  if (cluster_->tracing()) {
    cluster_->Note(nullptr, fmt::format("response {}: {}", id,
                                        outcome == Outcome::kAnswered ? Describe(operation.answer)
                                                                      : Describe(status)));
  }
  End(id);
}

Workload::Workload(Cluster* cluster, History* history, const WorkloadOptions& options,
                   Retriers* retriers)
    : cluster_(cluster),
      history_(history),
      retriers_(retriers),
      scheduler_(cluster->scheduler()),
      options_(options),
      clients_(options.clients) {}

void Workload::Start() {
  for (size_t client = 0; client < clients_.size(); ++client) Think(client);
}

void Workload::Think(size_t client) {
  if (stopped_) return;
  scheduler_.After(scheduler_.Draw(options_.think), [this, client] { Ask(client); });
}

Host* Workload::DrawHost(Client& client) {
  std::deque<Host>& hosts = cluster_->hosts();
  if (options_.faithful && client.host != 0 && cluster_->host(client.host).serving()) {
    return &cluster_->host(client.host);
  }
  const uint64_t drawn = scheduler_.Below(hosts.size());
  Host& host = hosts[drawn];
  if (!host.serving()) return nullptr;
  client.host = host.number;
  return &host;
}

void Workload::Ask(size_t client) {
  if (stopped_) return;
  Host* host = DrawHost(clients_[client]);
  if (host == nullptr) return Think(client);
  const bool native = options_.native && scheduler_.Below(2) == 0;
  Send(client, *host, native ? DrawNative() : Draw());
}

void Workload::Send(size_t client, Host& host, Request request) {
  History::Done done = [this, client](const Operation& operation) {
    if (operation.outcome == Outcome::kAnswered) {
      revision_seen_ = std::max(revision_seen_, operation.answer.revision);
    }
    if (operation.request.kind == Kind::kGrant) Granted(operation);
    if (operation.request.method != NativeMethod::kNone) {
      return AfterNative(client, operation);
    }
    Think(client);
  };
  const bool native_write = request.method != NativeMethod::kNone && !IsRead(request);
  if (retriers_ != nullptr && native_write && retriers_->TryWrite(request, done)) return;
  const Time deadline = scheduler_.Draw(options_.deadline);
  history_->Issue(host, std::move(request), absl::Nanoseconds(deadline), std::move(done));
}

std::string Workload::DrawKey() { return fmt::format("k{:03}", scheduler_.Below(options_.keys)); }

void Workload::DrawRange(Request& request) {
  request.key = DrawKey();
  if (!scheduler_.Permille(options_.range_permille)) return;
  std::string other = DrawKey();
  if (other < request.key) std::swap(other, request.key);
  request.end = other + "~";
}

int64_t Workload::DrawRevision() {
  const uint64_t back = scheduler_.Below(60);
  return std::max<int64_t>(1, revision_seen_ + 2 - static_cast<int64_t>(back));
}

Request Workload::DrawPart() {
  Request part;
  const uint64_t kind = scheduler_.Below(4);
  part.previous = scheduler_.Below(2) == 0;
  if (kind < 2) {
    part.kind = Kind::kPut;
    part.key = DrawKey();
    part.value = fmt::format("v{}", ++values_);
    part.lease = DrawLease();
  } else if (kind == 2) {
    part.kind = Kind::kDelete;
    DrawRange(part);
  } else {
    part.kind = Kind::kRange;
    part.previous = false;
    DrawRange(part);
    if (scheduler_.Below(8) == 0) part.revision = DrawRevision();
  }
  return part;
}

// Mostly 0, for no lease. Otherwise a lease that may have ended.
int64_t Workload::DrawLease() {
  if (leases_seen_.empty() || !scheduler_.Permille(options_.leased_permille)) return 0;
  return leases_seen_[scheduler_.Below(leases_seen_.size())];
}

Request Workload::DrawOfLease(Kind kind) {
  Request request{.kind = kind};
  // Some ids are used again, during the lease's life and after it.
  const bool again = kind == Kind::kRevoke || scheduler_.Below(4) == 0;
  if (again && !leases_seen_.empty()) {
    request.lease = leases_seen_[scheduler_.Below(leases_seen_.size())];
  } else {
    request.lease = ++leases_;
  }
  if (kind == Kind::kGrant) {
    constexpr int64_t kTimes[] = {1, 1, 2, 3, 8, 8, 8, 20};
    request.ttl = kTimes[scheduler_.Below(std::size(kTimes))];
  }
  return request;
}

Request Workload::DrawAlarm() {
  Request request{.kind = Kind::kAlarm};
  request.alarm.type = scheduler_.Below(3) == 0 ? Alarm::Type::kCorrupt : Alarm::Type::kNoSpace;
  request.alarm.member = 1 + scheduler_.Below(2);
  // Alarms are cleared more often than raised, so that there are none most of the time.
  request.lifts = scheduler_.Below(4) > 0;
  return request;
}

// The owner renews the lease for a while, sometimes past the last fault, and then forgets it.
void Workload::Granted(const Operation& grant) {
  const int64_t lease = grant.request.lease;
  if (grant.outcome != Outcome::kAnswered || grant.answer.refusal != Refusal::kNone) return;
  if (leases_seen_.size() > 4) leases_seen_.erase(leases_seen_.begin());
  leases_seen_.push_back(lease);
  // Some renew late but in time. Long leases have been checkpointed by then.
  const bool late = scheduler_.Below(3) == 0;
  const Time every = grant.request.ttl * kSecond * (late ? 9 : 4) / 12;
  const Time kept = scheduler_.Draw({.least = late ? every : 0, .spread = 15 * kSecond});
  KeepAlive(lease, every, scheduler_.now() + kept);
}

void Workload::KeepAlive(int64_t lease, Time every, Time until) {
  scheduler_.After(every, [this, lease, every, until] {
    if (stopped_ || scheduler_.now() > until) return;
    // Half of the leases are renewed in a batch, between leases that do not exist.
    const auto leases =
        lease % 2 == 0 ? std::vector{lease} : std::vector<int64_t>{-1, -2, lease, -3};
    if (Host* host = cluster_->DrawServing()) history_->Renew(*host, leases, [](bool) {});
    KeepAlive(lease, every, until);
  });
}

Request Workload::Draw() {
  Request request;
  const uint64_t total = options_.puts + options_.deletes + options_.ranges + options_.txns +
                         options_.compactions + options_.grants + options_.revokes +
                         options_.alarms;
  uint64_t drawn = scheduler_.Below(total);
  if (drawn < options_.puts) {
    request.kind = Kind::kPut;
    request.key = DrawKey();
    request.value = fmt::format("v{}", ++values_);
    if (values_seen_.size() > 8) values_seen_.erase(values_seen_.begin());
    values_seen_.push_back(request.value);
    if (request.value.size() < options_.value_bytes)
      request.value.resize(options_.value_bytes, '.');
    request.previous = scheduler_.Below(3) == 0;
    request.lease = DrawLease();
    return request;
  }
  drawn -= options_.puts;
  if (drawn < options_.deletes) {
    request.kind = Kind::kDelete;
    DrawRange(request);
    request.previous = scheduler_.Below(2) == 0;
    return request;
  }
  drawn -= options_.deletes;
  if (drawn < options_.ranges) {
    request.kind = Kind::kRange;
    DrawRange(request);
    request.serializable = scheduler_.Permille(options_.serializable_permille);
    if (scheduler_.Permille(options_.old_revision_permille)) request.revision = DrawRevision();
    if (scheduler_.Below(4) == 0) request.limit = static_cast<int64_t>(1 + scheduler_.Below(3));
    request.count_only = scheduler_.Below(8) == 0;
    return request;
  }
  drawn -= options_.ranges;
  if (drawn < options_.txns) return DrawTxn();
  drawn -= options_.txns;
  if (drawn < options_.compactions) {
    request.kind = Kind::kCompact;
    const uint64_t back = scheduler_.Below(30);
    request.revision = std::max<int64_t>(1, revision_seen_ - static_cast<int64_t>(back));
    return request;
  }
  drawn -= options_.compactions;
  if (drawn < options_.grants) return DrawOfLease(Kind::kGrant);
  drawn -= options_.grants;
  if (drawn < options_.revokes) return DrawOfLease(Kind::kRevoke);
  return DrawAlarm();
}

void Workload::AfterNative(size_t client, const Operation& operation) {
  const Request& request = operation.request;
  const Answer& answer = operation.answer;
  for (const Request& part : request.then) {
    if (!answer.succeeded) break;
    mod_revisions_[part.key] = part.kind == Kind::kPut ? answer.revision : 0;
    if (part.ttl > 0 && scheduler_.Below(8) == 0) MeddleWithTtl(part.key);
  }
  if (!answer.more || answer.rows.empty() || stopped_) return Think(client);
  Host* host = DrawHost(clients_[client]);
  if (host == nullptr) return Think(client);
  // The scan continues with the member's span, which must yield all keys after the last one.
  Request rest = request;
  rest.key = answer.rows.back().key + '\0';
  rest.remaining = operation.remaining;
  if (rest.revision == 0) rest.revision = answer.revision;
  Send(client, *host, std::move(rest));
}

// Renews and revokes the key's lease through the etcd API for as long as the key has a TTL. These
// calls are not in the history, so the run fails if they delete a key or keep it from expiring.
void Workload::MeddleWithTtl(const std::string& key) {
  constexpr Time kPause = 400 * kMillisecond;
  const auto meddle = [this, key](const absl::StatusOr<etcdserverpb::RangeResponse>& found) {
    if (!found.ok() || found->kvs().empty() || !IsTtlLease(found->kvs(0).lease())) return;
    Host* host = cluster_->DrawServing();
    if (host == nullptr) return;
    etcdserverpb::LeaseRevokeRequest request;  // A renewal has the same encoding.
    request.set_id(found->kvs(0).lease());
    const bool revokes = !stopped_ && scheduler_.Below(4) == 0;
    const std::shared_ptr<SimCall> call = host->port().Open(
        revokes ? "/etcdserverpb.Lease/LeaseRevoke" : "/etcdserverpb.Lease/LeaseKeepAlive",
        AsRoot(absl::Seconds(1)), request.SerializeAsString(), {});
    scheduler_.After(kPause, [this, key, call] {
      call->Cancel();
      MeddleWithTtl(key);
    });
  };
  Host* reader = cluster_->DrawServing();
  if (reader == nullptr) return;
  etcdserverpb::RangeRequest range;
  range.set_key(key);
  reader->port().Ask<etcdserverpb::RangeResponse>("/etcdserverpb.KV/Range",
                                                  AsRoot(absl::Seconds(1)), range, meddle);
}

// Returns a prefix of one key or of ten.
std::string Workload::DrawPrefix() {
  std::string prefix = DrawKey();
  if (scheduler_.Below(2) == 0) prefix.pop_back();
  return prefix;
}

Request Workload::DrawNativePut(bool with_expiry) {
  Request put{.kind = Kind::kPut, .key = DrawKey(), .value = fmt::format("v{}", ++values_)};
  if (!with_expiry) return put;
  constexpr int64_t kTtls[] = {0, 0, 1, 1, 1, 2, 3, 8};
  put.ttl = kTtls[scheduler_.Below(std::size(kTtls))];
  put.keeps_lease = put.ttl == 0;
  return put;
}

Request Workload::DrawNativeRead(NativeMethod method) {
  Request read{.kind = Kind::kRange, .key = DrawKey(), .method = method};
  if (method == NativeMethod::kGetTtl) return read;
  read.serializable = scheduler_.Permille(options_.serializable_permille);
  if (scheduler_.Permille(options_.old_revision_permille)) read.revision = DrawRevision();
  if (method == NativeMethod::kScan) {
    read.key = DrawPrefix();
    read.end = scheduler_.Below(2) == 0 ? PrefixEnd(read.key) : "l";
    read.limit = static_cast<int64_t>(scheduler_.Below(3) * (1 + options_.keys / 8));
  } else if (method == NativeMethod::kBatchGet) {
    read.kind = Kind::kTxn;
    for (const std::string& key : {std::exchange(read.key, {}), DrawKey()}) {
      if (!read.then.empty() && read.then.front().key == key) continue;
      read.then.push_back({.kind = Kind::kRange, .key = key, .revision = read.revision});
    }
  }
  return read;
}

// Nothing else writes the key "n", so it ends up with the sum of its increments. The other keys
// are often missing or hold text.
Request Workload::DrawIncrement() {
  Request put{.kind = Kind::kPut, .key = scheduler_.Below(3) == 0 ? DrawKey() : "n"};
  put.delta = static_cast<int64_t>(scheduler_.Below(10)) - 2;
  return {.kind = Kind::kTxn, .then = {put}, .method = NativeMethod::kIncrement};
}

Request Workload::DrawNative() {
  if (retriers_ != nullptr && scheduler_.Below(4) == 0) return DrawIncrement();
  constexpr NativeMethod kMethods[] = {
      NativeMethod::kPut,          NativeMethod::kPut,        NativeMethod::kPutWithTtl,
      NativeMethod::kPutWithTtl,   NativeMethod::kPutWithTtl, NativeMethod::kDelete,
      NativeMethod::kDeletePrefix, NativeMethod::kBatch,      NativeMethod::kBatch,
      NativeMethod::kGet,          NativeMethod::kGet,        NativeMethod::kBatchGet,
      NativeMethod::kGetTtl,       NativeMethod::kScan};
  const NativeMethod method = kMethods[scheduler_.Below(std::size(kMethods))];
  if (method == NativeMethod::kGet || method == NativeMethod::kBatchGet ||
      method == NativeMethod::kGetTtl || method == NativeMethod::kScan) {
    return DrawNativeRead(method);
  }
  Request write{.kind = Kind::kTxn, .method = method};
  if (method == NativeMethod::kDeletePrefix) {
    const std::string prefix = DrawPrefix();
    write.then.push_back({.kind = Kind::kDelete, .key = prefix, .end = PrefixEnd(prefix)});
    return write;
  }
  const bool batch = method == NativeMethod::kBatch;
  for (int i = 0; i < (batch ? 3 : 1); ++i) {
    const bool deletes = method == NativeMethod::kDelete || (batch && scheduler_.Below(3) == 0);
    const bool with_expiry =
        method == NativeMethod::kPutWithTtl || (batch && scheduler_.Below(3) == 0);
    Request part =
        deletes ? Request{.kind = Kind::kDelete, .key = DrawKey()} : DrawNativePut(with_expiry);
    if (std::ranges::count(write.then, part.key, &Request::key) > 0) continue;
    if (scheduler_.Below(4) == 0) {
      const std::string key = batch ? DrawKey() : part.key;
      write.conditions.push_back(
          {.key = key, .field = Condition::Field::kMod, .number = mod_revisions_[key]});
    }
    write.then.push_back(std::move(part));
  }
  // In a batch that also sets a TTL, keep_ttl depends on the cluster version, which the model
  // lacks.
  if (std::ranges::any_of(write.then, [](const Request& part) { return part.ttl > 0; })) {
    for (Request& part : write.then) part.keeps_lease = false;
  }
  return write;
}

Request Workload::DrawTxn() {
  Request request;
  request.kind = Kind::kTxn;
  const uint64_t conditions = scheduler_.Below(3);
  for (uint64_t i = 0; i < conditions; ++i) {
    Condition& condition = request.conditions.emplace_back();
    condition.key = DrawKey();
    condition.field = static_cast<Condition::Field>(scheduler_.Below(4));
    condition.relation = static_cast<Condition::Relation>(scheduler_.Below(4));
    if (condition.field == Condition::Field::kValue) {
      if (!values_seen_.empty()) {
        condition.value = values_seen_[scheduler_.Below(values_seen_.size())];
        condition.value.resize(std::max<size_t>(options_.value_bytes, condition.value.size()), '.');
      }
    } else if (condition.field == Condition::Field::kVersion) {
      condition.number = static_cast<int64_t>(scheduler_.Below(4));
    } else {
      condition.number = scheduler_.Below(2) == 0 ? 0 : DrawRevision();
    }
  }
  // The API refuses a transaction that writes a key twice.
  std::vector<std::string> written;
  for (std::vector<Request>* parts : {&request.then, &request.otherwise}) {
    written.clear();
    const uint64_t count = scheduler_.Below(4);
    for (uint64_t i = 0; i < count; ++i) {
      Request part = DrawPart();
      if (part.kind == Kind::kPut) {
        if (std::find(written.begin(), written.end(), part.key) != written.end()) continue;
        written.push_back(part.key);
      }
      if (part.kind == Kind::kDelete) {
        const bool overlaps = std::any_of(parts->begin(), parts->end(), [](const Request& other) {
          return other.kind != Kind::kRange;
        });
        if (overlaps) continue;
      }
      if (part.kind == Kind::kPut &&
          std::any_of(parts->begin(), parts->end(),
                      [](const Request& other) { return other.kind == Kind::kDelete; })) {
        continue;
      }
      parts->push_back(std::move(part));
    }
  }
  // As in etcd, because all of its ranges are.
  request.serializable = request.then.empty() && request.otherwise.empty();
  return request;
}

}  // namespace kv::sim
