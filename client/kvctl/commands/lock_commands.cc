#include <fmt/format.h>
#include <unistd.h>

#include <condition_variable>
#include <csignal>
#include <cstdio>
#include <deque>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "client/kvctl/cli/program.h"
#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "client/lease_keeper.h"
#include "client/watcher.h"
#include "proto/kvd/v1/browse.pb.h"

namespace kv::kvctl {
namespace {

constexpr int64_t kElectionTtl = 60;  // The TTL in seconds, as in etcdctl.

// The events that end a wait.
enum class Wakeup { kInterrupted, kAnswered, kExpired };

class Wakeups {
 public:
  void Add(Wakeup event) {
    const std::lock_guard lock(mutex_);
    wakeups_.push_back(event);
    added_.notify_all();
  }
  Wakeup Await() {
    std::unique_lock lock(mutex_);
    added_.wait(lock, [this] { return !wakeups_.empty(); });
    const Wakeup event = wakeups_.front();
    wakeups_.pop_front();
    return event;
  }

 private:
  std::mutex mutex_;
  std::condition_variable added_;
  std::deque<Wakeup> wakeups_;
};

// The state of `lock` or `elect`: a client, a lease that is kept alive, and an event queue.
// `client` and `wakeups` are leaked, because other threads use them until the process exits.
struct LeaseSession {
  template <typename Method>
  auto Call(const Method& method, const typename Method::Request& request) const {
    return client->CallAndWait(method, request, session.call_options());
  }

  Session session;
  Wakeups* wakeups = nullptr;
  client::RpcClient* client = nullptr;
  int64_t lease = 0;
};

absl::StatusOr<LeaseSession> OpenLeaseSession(const Arguments& arguments) {
  ASSIGN_OR_RETURN(Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::RangeResponse()));
  LeaseSession held{.session = std::move(session), .wakeups = new Wakeups};
  OnInterrupt([wakeups = held.wakeups] { wakeups->Add(Wakeup::kInterrupted); });
  // Turn SIGHUP into SIGTERM, unless SIGHUP is ignored (nohup).
  if (std::signal(SIGHUP, SIG_IGN) != SIG_IGN) {
    std::signal(SIGHUP, [](int) { kill(getpid(), SIGTERM); });
  }
  held.client = held.session.Connect().release();
  return held;
}

absl::Status TakeLease(LeaseSession& held, int64_t ttl) {
  pb::LeaseGrantRequest request;
  request.set_ttl(ttl);
  const auto granted = held.Call(client::kLeaseGrant, request);
  RETURN_IF_ERROR(StatusOf(granted));
  held.lease = granted.response.id();
  // The keeper is leaked on purpose; it runs until the process exits.
  new client::LeaseKeeper(
      held.client, held.lease,
      {.left = absl::Seconds(granted.response.ttl()),
       .call = held.session.call_options(),
       .ended = [wakeups = held.wakeups](const absl::Status&) { wakeups->Add(Wakeup::kExpired); }});
  return absl::OkStatus();
}

// Revokes the lease, which deletes its keys. An already expired lease counts as success.
absl::Status RevokeLeaseOf(const LeaseSession& held) {
  pb::LeaseRevokeRequest request;
  request.set_id(held.lease);
  const auto revoked = held.Call(client::kLeaseRevoke, request);
  return absl::IsNotFound(revoked.status) ? absl::OkStatus() : StatusOf(revoked);
}

int EndSession(const LeaseSession& held) {
  const absl::Status status = RevokeLeaseOf(held);
  return status.ok() ? kOk : Fail(status);
}

// Waits until the lock or the election is won. `expired` is the error if the lease expires first.
template <typename Method>
absl::StatusOr<typename Method::Response> AwaitWin(const LeaseSession& held, const Method& method,
                                                   const typename Method::Request& request,
                                                   const char* expired) {
  using Answer = client::Answer<typename Method::Response>;
  const auto answer = std::make_shared<Answer>();
  const client::CallOptions forever{.timeout = absl::InfiniteDuration()};
  held.client->Call(method, request, forever, [answer, wakeups = held.wakeups](Answer given) {
    *answer = std::move(given);
    wakeups->Add(Wakeup::kAnswered);
  });
  const Wakeup event = held.wakeups->Await();
  if (event == Wakeup::kAnswered && answer->ok()) return std::move(answer->response);
  RevokeLeaseOf(held).IgnoreError();  // If this fails, the lease expires.
  if (event == Wakeup::kAnswered) return StatusOf(*answer);
  return absl::UnknownError(event == Wakeup::kExpired ? expired : "context canceled");
}

absl::StatusOr<pb::RangeResponse> GetKey(const LeaseSession& held, const std::string& key) {
  pb::RangeRequest request;
  request.set_key(key);
  auto answer = held.Call(client::kRange, request);
  RETURN_IF_ERROR(StatusOf(answer));
  return std::move(answer.response);
}

void PrintNow(const pb::RangeResponse& response, const Style& style) {
  Print(*Show(response, style));
  FlushOutput().IgnoreError();  // A script may wait for this output.
}

// Queues Wakeup::kExpired when `key` is deleted after `revision`, even if its lease lives on.
void WatchOwnKey(const LeaseSession& held, const std::string& key, int64_t revision) {
  pb::WatchCreateRequest request;
  request.set_key(key);
  request.set_start_revision(revision + 1);
  request.add_filters(pb::WatchCreateRequest::NOPUT);
  request.set_progress_notify(true);  // This keeps the watch from resuming at a compacted revision.
  std::thread([held, request] {
    client::Watcher watcher(held.client, request);
    while (const auto update = watcher.Next()) {
      if (!update->events().empty()) return held.wakeups->Add(Wakeup::kExpired);
    }
  }).detach();
}

// Runs the program, releases the lock, and returns the exit code. If the lock is lost, the program
// keeps running, because stopping it halfway may do more harm.
int RunWithLock(const LeaseSession& held, const v3lockpb::LockResponse& locked,
                const std::vector<std::string>& program) {
  ProgramEnd end;
  const std::jthread runner([&] {
    end = RunProgram(program, {"ETCD_LOCK_KEY=" + locked.key(),
                               fmt::format("ETCD_LOCK_REV={}", locked.header().revision())});
    held.wakeups->Add(Wakeup::kAnswered);
  });
  const std::string key = PrintableName(locked.key());
  bool warned = false;
  for (Wakeup event = held.wakeups->Await(); event != Wakeup::kAnswered;
       event = held.wakeups->Await()) {
    if (event != Wakeup::kExpired || std::exchange(warned, true)) continue;
    Warn(fmt::format("the lock {} is lost, or its lease cannot be renewed; the program still runs",
                     key));
  }
  // Read the lock's key again. The lock was lost if the key is gone or was recreated.
  const absl::StatusOr<pb::RangeResponse> own = GetKey(held, locked.key());
  int code = EndSession(held);
  if (!own.ok()) {
    code = Fail(kError, fmt::format("the lock {} may have been lost while the program ran: {}", key,
                                    Text(own.status())));
  } else if (own->kvs().empty() || own->kvs(0).create_revision() > locked.header().revision()) {
    code = Fail(kError, fmt::format("the lock {} was lost while the program ran; check whether "
                                    "another holder worked at the same time",
                                    key));
  }
  if (end.status.ok()) return code;
  Fail(end.status);
  return end.code;
}

// The candidates of a lock or an election, the oldest first. The oldest is the holder.
pb::RangeRequest CandidatesOf(const std::string& name) {
  pb::RangeRequest request = KeysBelow(name + '/');
  request.set_sort_target(pb::RangeRequest::CREATE);
  request.set_sort_order(pb::RangeRequest::ASCEND);
  return request;
}

// Returns the owner of the key's lease, or "" if it has none or the server does not tell.
std::string OwnerOfLease(const Session& session, const mvccpb::KeyValue& key) {
  constexpr client::Method<kvd::v1::ValueRequest, kvd::v1::ValueResponse> kBrowseValue{
      "/kvd.v1.Browse/Value", client::Kind::kRead};
  kvd::v1::ValueRequest request;
  request.set_key(key.key());
  const auto found = session.Call(kBrowseValue, request);
  return found.ok() && found.response.lease() == key.lease() ? found.response.lease_owner() : "";
}

Outcome ShowHolder(const Arguments& arguments) {
  if (arguments.rest.size() != 1)
    return InvalidArgument("lock --holder takes only the name of the lock");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
  pb::RangeRequest request = CandidatesOf(arguments.rest[0]);
  request.set_limit(1);
  const auto found = session.Call(client::kRange, request);
  if (!found.ok()) return Fail(found);
  if (found.response.kvs().empty()) {
    PrintResult(arguments, fmt::format("Nobody holds the lock {}.\n", arguments.rest[0]),
                {{"held", false}});
    return kOk;
  }
  const mvccpb::KeyValue& holder = found.response.kvs(0);
  pb::LeaseTimeToLiveRequest lease;
  lease.set_id(holder.lease());
  const auto left = session.Call(client::kLeaseTimeToLive, lease);
  if (!left.ok()) return Fail(left);
  const std::string id = fmt::format("{:016x}", holder.lease());
  const int64_t waiting = found.response.count() - 1;
  std::string text = fmt::format("Holder:  {}\n", PrintableName(holder.key()));
  const std::string user = OwnerOfLease(session, holder);
  if (!user.empty()) text += fmt::format("User:    {}\n", PrintableName(user));
  if (!holder.value().empty()) text += fmt::format("Value:   {}\n", PrintableName(holder.value()));
  text += holder.lease() == 0 ? "Lease:   none, so the key never expires\n"
                              : fmt::format("Lease:   {}, expires in {} s unless it is renewed\n",
                                            id, left.response.ttl());
  text += fmt::format("Waiting: {}\n", waiting);
  PrintResult(arguments, text,
              {{"held", true},
               {"key", Base64(holder.key())},
               {"value", Base64(holder.value())},
               {"user", user},
               {"lease", id},
               {"ttl", left.response.ttl()},
               {"waiting", waiting}});
  return kOk;
}

Outcome HoldLock(const Arguments& arguments) {
  if (arguments.rest.empty()) {
    return InvalidArgument("lock takes a lock name argument and an optional command to execute");
  }
  if (arguments.holder) return ShowHolder(arguments);
  if (arguments.rest.size() > 1) RETURN_IF_ERROR(CheckProgram(arguments.rest[1]));
  ASSIGN_OR_RETURN(LeaseSession held, OpenLeaseSession(arguments));
  RETURN_IF_ERROR(TakeLease(held, arguments.ttl));
  v3lockpb::LockRequest request;
  request.set_name(arguments.rest[0]);
  request.set_lease(held.lease);
  ASSIGN_OR_RETURN(const auto locked, AwaitWin(held, client::kLock, request, "session expired"));
  WatchOwnKey(held, locked.key(), locked.header().revision());
  if (arguments.rest.size() > 1) {
    return RunWithLock(held, locked, {arguments.rest.begin() + 1, arguments.rest.end()});
  }
  ASSIGN_OR_RETURN(pb::RangeResponse own, GetKey(held, locked.key()));
  if (own.kvs().empty()) return Fail(kError, "lock lost on init");
  PrintNow(own, held.session.style());
  if (held.wakeups->Await() == Wakeup::kExpired) return Fail(kError, "session expired");
  return EndSession(held);
}

Outcome HoldLeadership(const Arguments& arguments) {
  ASSIGN_OR_RETURN(LeaseSession held, OpenLeaseSession(arguments));
  RETURN_IF_ERROR(TakeLease(held, kElectionTtl));
  v3electionpb::CampaignRequest request;
  request.set_name(arguments.rest[0]);
  request.set_value(arguments.rest[1]);
  request.set_lease(held.lease);
  ASSIGN_OR_RETURN(const auto won,
                   AwaitWin(held, client::kCampaign, request, "elect: session expired"));
  ASSIGN_OR_RETURN(pb::RangeResponse own, GetKey(held, won.leader().key()));
  if (own.kvs().empty()) return Fail(kError, "elect: session expired");
  WatchOwnKey(held, won.leader().key(), own.header().revision());
  PrintNow(own, held.session.style());
  if (held.wakeups->Await() == Wakeup::kExpired) return Fail(kError, "elect: session expired");
  return EndSession(held);
}

// Prints each put of the watched keys. Returns the first event of the type `last`, or nothing if
// the watch fails.
std::optional<mvccpb::KeyValue> PrintUntil(const LeaseSession& held, pb::WatchCreateRequest request,
                                           mvccpb::Event::EventType last) {
  client::Watcher watcher(held.client, std::move(request));
  watcher.OnOutage(held.session.OutageWarning());
  while (const auto update = watcher.Next()) {
    if (update->canceled()) break;
    for (const mvccpb::Event& event : update->events()) {
      if (event.type() == mvccpb::Event::DELETE) return event.kv();
      pb::RangeResponse told;
      *told.mutable_header() = update->header();
      *told.add_kvs() = event.kv();
      if (event.type() == last) told.mutable_header()->set_revision(event.kv().mod_revision());
      PrintNow(told, held.session.style());
      if (event.type() == last) return event.kv();
    }
  }
  return std::nullopt;
}

// Prints the current leader and every later one. It watches the keys of the election instead of
// calling the Observe method, because a watch resumes at another endpoint without losing events.
void Observe(const LeaseSession& held, const std::string& name) {
  pb::RangeRequest oldest = CandidatesOf(name);
  oldest.set_limit(1);
  for (;;) {
    auto found = held.Call(client::kRange, oldest);
    if (!found.ok()) return;
    mvccpb::KeyValue leader;
    int64_t seen = found.response.header().revision();
    if (found.response.kvs().empty()) {
      auto anybody = KeysBelow<pb::WatchCreateRequest>(name + '/');
      anybody.set_start_revision(seen + 1);
      anybody.add_filters(pb::WatchCreateRequest::NODELETE);
      const auto first = PrintUntil(held, std::move(anybody), mvccpb::Event::PUT);
      if (!first) return;
      leader = *first;
      seen = leader.mod_revision();
    } else {
      leader = found.response.kvs(0);
      found.response.set_count(0);  // etcdctl prints no count.
      found.response.set_more(false);
      PrintNow(found.response, held.session.style());
    }
    pb::WatchCreateRequest proposals;
    proposals.set_key(leader.key());
    proposals.set_start_revision(seen + 1);
    if (!PrintUntil(held, std::move(proposals), mvccpb::Event::DELETE)) return;
  }
}

Outcome ListenToElection(const Arguments& arguments) {
  ASSIGN_OR_RETURN(LeaseSession held, OpenLeaseSession(arguments));
  std::thread([held = held, name = arguments.rest[0]] {
    Observe(held, name);
    held.wakeups->Add(Wakeup::kExpired);
  }).detach();
  if (held.wakeups->Await() == Wakeup::kExpired) return Fail(kError, "elect: observer lost");
  return kOk;
}

Outcome Elect(const Arguments& arguments) {
  const size_t count = arguments.rest.size();
  if (count != 1 && count != 2) {
    return InvalidArgument(
        "elect takes one election name argument and an optional proposal argument");
  }
  if (count == 1 && !arguments.listen) {
    return InvalidArgument("no proposal argument but -l not set");
  }
  if (count == 2 && arguments.listen) return InvalidArgument("proposal given but -l is set");
  return count == 1 ? ListenToElection(arguments) : HoldLeadership(arguments);
}

}  // namespace

std::vector<Command> LockCommands() {
  return {
      {.name = "lock",
       .group = "Concurrency",
       .summary = "Acquires a lock and holds it, or shows who holds it",
       .arguments = "<name> [program arguments...]",
       .text =
           "Waits for the lock, prints its key and holds the lock until SIGINT or SIGTERM.\n\n"
           "With a program, runs it while holding the lock and exits with its exit code. Its "
           "environment\ncontains ETCD_LOCK_KEY and ETCD_LOCK_REV. If the lock is lost meanwhile, "
           "kvctl warns and lets\nthe program finish. The exit code is then never 0.\n\nExamples:\n"
           "  kvctl lock deploy\n"
           "  kvctl lock deploy --holder\n"
           "  kvctl lock deploy -- sh -c 'echo holding $ETCD_LOCK_KEY'",
       .flags = {{"ttl", &Options::ttl,
                  "seconds until the lock is released if its holder is killed", "10"},
                 {"holder", &Options::holder,
                  "only show who holds the lock, and how many wait for it"}},
       .run = HoldLock},
      {.name = "elect",
       .group = "Concurrency",
       .summary = "Campaigns for leadership, or observes the current leader",
       .arguments = "<name> [proposal]",
       .text = "Waits until it wins the election, prints the leader's key and stays leader until "
               "SIGINT or SIGTERM.\nOther programs see <proposal> as the value of the leader. With "
               "--listen, prints the current leader\nand every change.\n\nExamples:\n  kvctl elect "
               "scheduler host-1\n  kvctl elect -l scheduler",
       .flags = {{"listen", &Options::listen, "observe the election instead of taking part", "",
                  'l'}},
       .run = Elect}};
}

}  // namespace kv::kvctl
