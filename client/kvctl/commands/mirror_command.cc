#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdlib>
#include <functional>
#include <memory>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/store_queries.h"
#include "client/watcher.h"

namespace kv::kvctl {
namespace {

using Clock = std::chrono::steady_clock;

constexpr absl::Duration kCountEvery = absl::Seconds(30);
constexpr absl::Duration kClusterCheckEvery = absl::Seconds(5);
constexpr size_t kTxnBytesMax = size_t{512} << 10;
// How long a transaction is repeated if the destination does not answer.
constexpr std::chrono::seconds kRetryTime(60);
constexpr std::chrono::milliseconds kRetryInterval(500);

struct MirrorPlan {
  std::string prefix;
  std::string to_prefix;
  int64_t revision = 0;  // The first revision to mirror, or 0 to copy all keys first.
  int64_t ops_max = 128;
  client::CallOptions call;
  bool json = false;
  std::function<void(const absl::Status&)> on_outage = nullptr;  // Reports outages of the source.
  uint64_t from_cluster = 0;
  uint64_t to_cluster = 0;
};

// Fails if `header` has a cluster ID other than `id` or 0 (a failed call). The code is OutOfRange,
// as after a compaction, so that the user is told to copy all keys again.
absl::Status CheckClusterId(std::string_view side, uint64_t id, const pb::ResponseHeader& header) {
  if (header.cluster_id() == 0 || header.cluster_id() == id) return absl::OkStatus();
  return OutOfRange("the {} was restored or replaced: its cluster ID has changed from {:x} to {:x}",
                    side, id, header.cluster_id());
}

// All changes before this revision are at the destination. It is 0 during the initial copy.
using NextRevision = std::atomic<int64_t>;

// Writes transactions to the destination, so that they take effect in order.
//
// A transaction that timed out may still be applied later, and would undo newer changes. To fence
// it, each transaction compares the mod_revision of one existing key, the guard. Before a retry,
// the writer rewrites the guard with its own value, so the late transaction fails its compare.
// Comparing only the written keys is not enough: a deleted key has mod_revision 0 again (ABA).
//
// There is no guard if the range is empty, or if the user may not read it. Then a transaction with
// an unknown outcome is not retried.
class OrderedWriter {
 public:
  OrderedWriter(client::RpcClient* to, const MirrorPlan& plan)
      : to_(to), cluster_(plan.to_cluster), prefix_(plan.to_prefix), call_(plan.call) {}

  // Commits `changes`, which must consist of one or more single-key puts or deletes.
  absl::Status Write(const pb::TxnRequest& changes) {
    until_ = Clock::now() + kRetryTime;
    do {
      const bool search = guard_.empty() && may_read_;
      if (search) RETURN_IF_ERROR(FindGuard());
      const auto answer = Call(client::kTxn, Guarded(changes), /*idempotent=*/false);
      RETURN_IF_ERROR(CheckClusterId("destination", cluster_, answer.response.header()));
      if (answer.ok() && answer.response.succeeded()) {
        revision_ = answer.response.header().revision();
        if (may_read_) UpdateGuard(changes, /*replace=*/search);
        return absl::OkStatus();
      }
      if (answer.outcome == client::WriteOutcome::kUnknown && !guard_.empty()) {
        RETURN_IF_ERROR(RewriteGuard());
      } else if (!answer.ok()) {
        return Failure(answer);
      }
      guard_.clear();
    } while (Clock::now() < until_);
    return absl::UnknownError(
        "the destination has accepted no transaction for a minute; it is too slow for "
        "--command-timeout, or another client writes the same keys");
  }

 private:
  template <typename Response>
  static absl::Status Failure(const client::Answer<Response>& answer) {
    return UnknownError(
        "the destination {} failed: {}{}", answer.endpoint, Message(answer.status),
        answer.outcome == client::WriteOutcome::kUnknown
            ? "; the last write may still arrive, so wait until that member answers or is stopped"
            : "");
  }

  template <typename Method>
  client::Answer<typename Method::Response> Call(const Method& method,
                                                 const typename Method::Request& request,
                                                 bool idempotent) const {
    for (;;) {
      auto answer = to_->CallAndWait(method, request, call_);
      const bool again = answer.outcome == client::WriteOutcome::kUnknown
                             ? idempotent
                             : absl::IsUnavailable(answer.status) ||
                                   absl::IsDeadlineExceeded(answer.status) ||
                                   IsOverRate(answer.status);
      if (!again || Clock::now() >= until_) return answer;
      std::this_thread::sleep_for(kRetryInterval);
    }
  }

  static void RequireRevision(pb::TxnRequest& txn, const std::string& key,
                              pb::Compare::CompareResult relation, int64_t revision) {
    pb::Compare& compare = *txn.add_compare();
    compare.set_key(key);
    compare.set_target(pb::Compare::MOD);
    compare.set_result(relation);
    compare.set_mod_revision(revision);
  }

  pb::TxnRequest Guarded(pb::TxnRequest txn) const {
    if (!may_read_) return txn;
    if (!guard_.empty()) RequireRevision(txn, guard_, pb::Compare::EQUAL, guard_revision_);
    // Also require that the first key is unchanged. A restarted mirror does not know the guard, but
    // it writes the first key again. So this transaction fails if it arrives late.
    const pb::RequestOp& first = txn.success(0);
    RequireRevision(
        txn,
        first.has_request_put() ? first.request_put().key() : first.request_delete_range().key(),
        pb::Compare::LESS, revision_ + 1);
    return txn;
  }

  absl::Status FindGuard() {
    pb::RangeRequest request = KeysBelow(prefix_);
    request.set_limit(1);
    request.set_keys_only(true);
    const auto found = Call(client::kRange, request, /*idempotent=*/true);
    RETURN_IF_ERROR(CheckClusterId("destination", cluster_, found.response.header()));
    may_read_ = !absl::IsPermissionDenied(found.status);
    if (!found.ok() && may_read_) return Failure(found);
    revision_ = found.response.header().revision();
    if (found.response.kvs().empty()) return absl::OkStatus();
    guard_ = found.response.kvs(0).key();
    guard_revision_ = found.response.kvs(0).mod_revision();
    return absl::OkStatus();
  }

  // Updates the guard after the transaction `written`. With `replace`, a key that the mirror has
  // put becomes the guard, because other clients rarely change such a key.
  void UpdateGuard(const pb::TxnRequest& written, bool replace) {
    for (const pb::RequestOp& op : written.success()) {
      if (op.request_delete_range().key() == guard_) guard_.clear();
      if (op.has_request_put() && (replace || guard_.empty() || op.request_put().key() == guard_)) {
        guard_ = op.request_put().key();
        guard_revision_ = revision_;
      }
    }
  }

  absl::Status RewriteGuard() const {
    pb::TxnRequest txn;
    RequireRevision(txn, guard_, pb::Compare::EQUAL, guard_revision_);
    pb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(guard_);
    put.set_ignore_value(true);
    put.set_ignore_lease(true);
    const auto answer = Call(client::kTxn, txn, /*idempotent=*/true);
    return answer.ok() ? absl::OkStatus() : Failure(answer);
  }

  client::RpcClient* const to_;
  const uint64_t cluster_;
  const std::string prefix_;
  const client::CallOptions call_;
  Clock::time_point until_;  // The deadline of the current Write.
  bool may_read_ = true;
  int64_t revision_ = 0;  // The newest known revision of the destination.
  std::string guard_;     // The guard key, or empty if there is none.
  int64_t guard_revision_ = 0;
};

class Mirror {
 public:
  Mirror(client::RpcClient* from, client::RpcClient* to, MirrorPlan plan,
         std::shared_ptr<NextRevision> next)
      : from_(from), to_(to, plan), plan_(std::move(plan)), next_(std::move(next)) {}

  // Runs until it fails. Returns the error.
  absl::Status Run() {
    const std::jthread counter = RunEvery(kCountEvery, [this] {
      const auto written = written_.load();
      Print(plan_.json ? JsonLine({{"written", written}}) : fmt::format("{}\n", written));
      FlushOutput().IgnoreError();
    });
    if (*next_ == 0) RETURN_IF_ERROR(CopyAll());
    return FollowChanges();
  }

 private:
  std::string Renamed(const std::string& key) const {
    return plan_.to_prefix + key.substr(plan_.prefix.size());
  }

  absl::Status CopyAll() {
    Pages pages(from_, KeysBelow(plan_.prefix), plan_.call);
    for (;;) {
      ASSIGN_OR_RETURN(const mvccpb::KeyValue* pair, pages.Next());
      if (pair == nullptr) break;
      RETURN_IF_ERROR(Put(*pair));
    }
    RETURN_IF_ERROR(Send());
    *next_ = pages.revision() + 1;
    return absl::OkStatus();
  }

  absl::Status FollowChanges() {
    auto request = KeysBelow<pb::WatchCreateRequest>(plan_.prefix);
    request.set_start_revision(*next_);
    client::Watcher watcher(from_, request);
    watcher.OnOutage(plan_.on_outage);
    while (const auto update = watcher.Next()) {
      RETURN_IF_ERROR(CheckClusterId("source", plan_.from_cluster, update->header()));
      if (update->canceled()) return watcher.status();
      for (const mvccpb::Event& event : update->events()) {
        RETURN_IF_ERROR(Take(event));
      }
      // Commit now, because a watch response never ends in the middle of a revision.
      RETURN_IF_ERROR(Send());
      if (update->events_size() > 0) *next_ = update->events().rbegin()->kv().mod_revision() + 1;
    }
    return watcher.status();
  }

  // Adds the event to `txn_`. Each source revision becomes one transaction, unless it is too big.
  absl::Status Take(const mvccpb::Event& event) {
    const int64_t revision = event.kv().mod_revision();
    if (revision >= *next_ && txn_.success_size() > 0 && revision != revision_) {
      RETURN_IF_ERROR(Send());
      *next_ = revision;
    }
    revision_ = revision;
    if (event.type() == mvccpb::Event::PUT) return Put(event.kv());
    if (Renamed(event.kv().key()).empty()) return absl::OkStatus();  // The key was never copied.
    RETURN_IF_ERROR(MakeRoom(0));
    txn_.add_success()->mutable_request_delete_range()->set_key(Renamed(event.kv().key()));
    return absl::OkStatus();
  }

  absl::Status Put(const mvccpb::KeyValue& pair) {
    if (Renamed(pair.key()).empty()) {
      return OutOfRange(
          "the key {} would have an empty name at the destination; first delete it, or use "
          "--dest-prefix instead of --no-dest-prefix",
          GoQuoted(pair.key()));
    }
    const size_t bytes = pair.key().size() + pair.value().size();
    RETURN_IF_ERROR(MakeRoom(bytes));
    pb::PutRequest* put = txn_.add_success()->mutable_request_put();
    put->set_key(Renamed(pair.key()));
    put->set_value(pair.value());
    bytes_ += bytes;
    return absl::OkStatus();
  }

  absl::Status MakeRoom(size_t bytes) {
    const bool full = txn_.success_size() >= plan_.ops_max || bytes_ + bytes > kTxnBytesMax;
    return full ? Send() : absl::OkStatus();
  }

  absl::Status Send() {
    if (txn_.success_size() == 0) return absl::OkStatus();
    RETURN_IF_ERROR(to_.Write(txn_));
    written_ += txn_.success_size();
    txn_.Clear();
    bytes_ = 0;
    return absl::OkStatus();
  }

  client::RpcClient* const from_;
  OrderedWriter to_;
  const MirrorPlan plan_;
  const std::shared_ptr<NextRevision> next_;
  pb::TxnRequest txn_;  // The next transaction.
  size_t bytes_ = 0;    // The size of the keys and values in txn_.
  int64_t revision_ = 0;
  std::atomic<int64_t> written_ = 0;  // The number of puts and deletes so far.
};

// Whether the source and destination prefixes overlap. Within one cluster, the mirror would then
// copy its own writes, usually in an endless loop.
bool FeedsBack(const MirrorPlan& plan) {
  return plan.to_prefix.starts_with(plan.prefix) || plan.prefix.starts_with(plan.to_prefix);
}

// Whether both clients may reach the same cluster: alternating reads must then see non-decreasing
// revisions. The cluster ID is not enough, because etcd derives it from peer URLs and token.
bool SameCluster(client::RpcClient* from, client::RpcClient* to, const client::CallOptions& call) {
  const auto first = StoreQueries(from, call).LatestRevision();
  const auto second = StoreQueries(to, call).LatestRevision();
  const auto third = StoreQueries(from, call).LatestRevision();
  return !first.ok() || !second.ok() || !third.ok() || (*first <= *second && *second <= *third);
}

// Tells the user how to continue.
std::string NextStep(int64_t next, bool needs_copy) {
  if (needs_copy || next == 0) {
    return "; run it again without --rev to copy all keys again (keys deleted in the meantime "
           "stay at the destination)";
  }
  return fmt::format(
      "; run it again with --rev {} to continue, or without --rev if either cluster has been "
      "restored or replaced",
      next);
}

// Polls the cluster ID, and exits if it changes. An idle mirror would not notice that otherwise.
std::jthread ExitOnOtherCluster(std::string_view side, uint64_t id, client::RpcClient* cluster) {
  return RunEvery(kClusterCheckEvery, [=] {
    const auto answer = cluster->CallAndWait(client::kStatus, {},
                                             {.timeout = kClusterCheckEvery, .diagnose = false});
    const absl::Status same = CheckClusterId(side, id, answer.response.header());
    if (!same.ok()) std::_Exit(Fail(kError, Text(same) + NextStep(0, /*needs_copy=*/true)));
  });
}

struct MirrorArguments : Arguments {
  std::string prefix = Bind(&prefix, "prefix", "copy only keys that begin with this prefix");
  std::string dest_prefix =
      Bind(&dest_prefix, "dest-prefix", "prefix at the destination that replaces --prefix");
  bool no_dest_prefix =
      Bind(&no_dest_prefix, "no-dest-prefix", "remove the prefix at the destination");
  int64_t rev = Bind(&rev, "rev", "skip the initial copy and mirror changes from this revision on");
  int64_t max_txn_ops = Bind(&max_txn_ops, "max-txn-ops",
                             "maximum number of puts and deletes per transaction", "128");
};

Outcome MakeMirror(const MirrorArguments& arguments) {
  if (arguments.rest.size() != 1)
    return InvalidArgument("make-mirror takes one destination argument");
  MirrorPlan plan{.prefix = arguments.prefix,
                  .to_prefix = arguments.dest_prefix,
                  .revision = std::max<int64_t>(0, arguments.rev),
                  .ops_max = arguments.max_txn_ops,
                  .call = {}};
  if (arguments.no_dest_prefix && !plan.to_prefix.empty()) {
    return InvalidArgument(
        "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one");
  }
  if (!arguments.no_dest_prefix && plan.to_prefix.empty()) plan.to_prefix = plan.prefix;
  if (plan.ops_max < 1) return InvalidArgument("--max-txn-ops must be at least 1");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  plan.call = session.call_options();
  plan.on_outage = session.OutageWarning();
  plan.json = WantsJson(arguments);
  const auto next = std::make_shared<NextRevision>(plan.revision);
  BlockInterrupts();  // OnInterrupt comes later, because the password prompt handles Ctrl-C.
  ASSIGN_OR_RETURN(const std::unique_ptr<client::RpcClient> to,
                   session.ConnectElsewhere(arguments, arguments.rest[0]));
  OnInterrupt([next] {
    std::_Exit(Fail(kInterrupted, "interrupted" + NextStep(*next, /*needs_copy=*/false)));
  });
  const std::unique_ptr<client::RpcClient> from = session.Connect();
  // A watcher retries forever, so check first that both clusters can be reached.
  std::vector<uint64_t> ids;
  for (client::RpcClient* one : {from.get(), to.get()}) {
    auto found = one->CallAndWait(client::kStatus, pb::StatusRequest(), plan.call);
    if (!found.ok()) return Fail(found);
    ids.push_back(found.response.header().cluster_id());
    const int64_t latest = found.response.header().revision();
    if (one == from.get() && plan.revision > latest + 1) {
      Warn(
          fmt::format("the source is only at revision {}, so nothing is copied until it reaches "
                      "--rev {}; to copy all keys, run it without --rev",
                      latest, plan.revision));
    }
  }
  if (ids[0] == ids[1] && FeedsBack(plan) && SameCluster(from.get(), to.get(), plan.call)) {
    return InvalidArgument(
        "the destination {} is the source cluster {:x}, so copied keys would be copied again; name "
        "another cluster, or use a --prefix and a --dest-prefix that do not begin with each other",
        arguments.rest[0], ids[0]);
  }
  plan.from_cluster = ids[0];
  plan.to_cluster = ids[1];
  const std::jthread source_check = ExitOnOtherCluster("source", ids[0], from.get());
  const std::jthread destination_check = ExitOnOtherCluster("destination", ids[1], to.get());
  const absl::Status end = Mirror(from.get(), to.get(), std::move(plan), next).Run();
  return Fail(kError, Text(end) + NextStep(*next, absl::IsOutOfRange(end)));
}

}  // namespace

Command MirrorCommand() {
  return {.name = "make-mirror",
          .summary = "Copies all keys to another cluster and keeps them up to date",
          .arguments = "<destination>",
          .text =
              "The destination is host:port; several endpoints are separated by commas. Runs until "
              "it is interrupted\nor fails, and then prints how to continue. Every 30 seconds it "
              "prints the total number of changes\nwritten. Leases are not copied.\n\n"
              "The destination may be the source cluster if neither --prefix nor --dest-prefix "
              "begins with the other.\n\n"
              "Examples:\n"
              "  kvctl make-mirror other:2379\n"
              "  kvctl make-mirror --prefix /prod/ --dest-prefix /copy/ other:2379",
          .flags = DestinationFlags(),
          .run = MakeMirror};
}

}  // namespace kv::kvctl
