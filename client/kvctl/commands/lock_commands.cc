#include <fmt/format.h>
#include <kvd/lock.h>
#include <unistd.h>

#include <csignal>
#include <cstdlib>
#include <string>
#include <thread>
#include <vector>

#include "client/backend.h"
#include "client/kvctl/cli/program.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "proto/kvd/v1/browse.pb.h"

namespace kv::kvctl {
namespace {

constexpr absl::Duration kElectionTtl = absl::Seconds(60);  // As in etcdctl.

// Returns a stop token that SIGINT, SIGTERM and SIGHUP trigger. Call it before any thread starts.
std::stop_token StopOnSignals() {
  std::stop_source source;
  OnInterrupt([source]() mutable { source.request_stop(); });
  // Turn SIGHUP into SIGTERM, unless it was already being ignored, as under nohup. The first call
  // returns the previous handler.
  if (std::signal(SIGHUP, SIG_IGN) != SIG_IGN) {
    std::signal(SIGHUP, [](int) { kill(getpid(), SIGTERM); });
  }
  return source.get_token();
}

int ExitCodeOf(const absl::Status& status) {
  return status.ok() ? kOk : Fail(kError, ErrorText(status, client::WriteOutcome::kNotDone, ""));
}

// Reads the lock's key. Returns Aborted if the lock is lost, because the key is gone or recreated.
absl::StatusOr<pb::RangeResponse> ReadOwnKey(const kvd::Client& store, const kvd::Lock& lock) {
  auto own = client::Backend::Of(store).Call(client::kRange, client::RequestFor({lock.key()}));
  if (own.ok() && (own->kvs().empty() || own->kvs(0).create_revision() != lock.fencing_token())) {
    return absl::AbortedError("lock lost on init");
  }
  return own;
}

void PrintNow(const pb::RangeResponse& response, const Style& style) {
  Print(*Show(response, style));
  FlushOutput().IgnoreError();  // A script may wait for this output.
}

// Runs the program, releases the lock, and returns the exit code. If the lock is lost, the program
// keeps running, because stopping it halfway may do more harm.
int RunWithLock(const kvd::Client& store, const kvd::Lock& lock, int64_t revision,
                const std::vector<std::string>& program) {
  const std::string key = PrintableName(lock.key());
  std::jthread loss_monitor([&](const std::stop_token& stop) {
    if (!lock.AwaitLoss(absl::InfiniteDuration(), stop)) return;
    Warn(fmt::format(
        "the lock {} was lost, or its lease cannot be renewed; the program is still running", key));
  });
  const ProgramResult end = RunProgram(
      program, {"ETCD_LOCK_KEY=" + lock.key(), fmt::format("ETCD_LOCK_REV={}", revision)});
  loss_monitor.request_stop();
  loss_monitor.join();
  const absl::Status own = ReadOwnKey(store, lock).status();
  int code = ExitCodeOf(lock.Release());
  if (absl::IsAborted(own)) {
    code = Fail(kError, fmt::format("the lock {} was lost while the program was running; check "
                                    "whether another holder ran concurrently",
                                    key));
  } else if (!own.ok()) {
    code =
        Fail(kError, fmt::format("the lock {} may have been lost while the program was running: {}",
                                 key, Text(own)));
  }
  if (end.status.ok()) return code;
  // Print the program's failure, but exit with the program's own code.
  Fail(end.status);
  return end.code;
}

// Holds the lock until `program` exits or, without a program, until a signal arrives.
// `lost_lock_message` is the error message for a lost lock.
Outcome AcquireAndHold(const Arguments& arguments, kvd::LockOptions options,
                       const char* lost_lock_message,
                       const std::vector<std::string>& program = {}) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::RangeResponse()));
  options.stop = StopOnSignals();
  const kvd::Client store = client::Backend{session.Connect(), session.call_options()}.ToClient();
  const auto lock = kvd::Lock::Acquire(store, arguments.rest[0], options);
  if (options.stop.stop_requested()) return Fail(kError, "context canceled");
  if (absl::IsAborted(lock.status())) return Fail(kError, lost_lock_message);
  if (!lock.ok()) return ExitCodeOf(lock.status());
  const auto own = ReadOwnKey(store, *lock);
  if (!own.ok()) return ExitCodeOf(own.status());
  if (!program.empty()) return RunWithLock(store, *lock, own->header().revision(), program);
  PrintNow(*own, session.style());
  if (!lock->AwaitLoss(absl::InfiniteDuration(), options.stop)) return ExitCodeOf(lock->Release());
  // The lock is lost. Exit at once so that scripts notice, skipping the lock's destructor, which
  // would block during an outage.
  std::_Exit(Fail(kError, lost_lock_message));
}

// Returns the owner of the key's lease, or "" if there is no lease or its owner is unknown.
std::string OwnerOfLease(const Session& session, const mvccpb::KeyValue& key) {
  constexpr client::Method<kvd::v1::ValueRequest, kvd::v1::ValueResponse> kBrowseValue{
      "/kvd.v1.Browse/Value", client::Kind::kRead};
  kvd::v1::ValueRequest request;
  request.set_key(key.key());
  const auto found = session.Call(kBrowseValue, request);
  return found.ok() && found.response.lease() == key.lease() ? found.response.lease_owner() : "";
}

Outcome ShowHolder(const Arguments& arguments) {
  if (arguments.rest.size() != 1) {
    return InvalidArgument("lock --holder accepts only the lock name");
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const auto found = session.Call(client::kRange, client::LockHolderRequest(arguments.rest[0]));
  if (!found.ok()) return Fail(found);
  if (found.response.kvs().empty()) {
    PrintResult(arguments, fmt::format("Nobody holds the lock {}.\n", arguments.rest[0]),
                {{"held", false}});
    return kOk;
  }
  const mvccpb::KeyValue& holder = found.response.kvs(0);
  pb::LeaseTimeToLiveRequest lease;
  lease.set_id(holder.lease());
  const auto time_to_live = session.Call(client::kLeaseTimeToLive, lease);
  if (!time_to_live.ok()) return Fail(time_to_live);
  const std::string id = fmt::format("{:016x}", holder.lease());
  const int64_t waiting = found.response.count() - 1;
  std::string text = fmt::format("Holder:  {}\n", PrintableName(holder.key()));
  const std::string user = OwnerOfLease(session, holder);
  if (!user.empty()) text += fmt::format("User:    {}\n", PrintableName(user));
  if (!holder.value().empty()) text += fmt::format("Value:   {}\n", PrintableName(holder.value()));
  text += holder.lease() == 0 ? "Lease:   none, so the key never expires\n"
                              : fmt::format("Lease:   {}, expires in {} s unless it is renewed\n",
                                            id, time_to_live.response.ttl());
  text += fmt::format("Waiting: {}\n", waiting);
  PrintResult(arguments, text,
              {{"held", true},
               {"key", Base64(holder.key())},
               {"value", Base64(holder.value())},
               {"user", user},
               {"lease", id},
               {"ttl", time_to_live.response.ttl()},
               {"waiting", waiting}});
  return kOk;
}

struct LockArguments : Arguments {
  int64_t ttl =
      Bind(&ttl, "ttl", "seconds until the lock is released if its holder is killed", "10");
  bool holder =
      Bind(&holder, "holder", "show the current holder and the number of waiters, then exit");
};

Outcome HoldLock(const LockArguments& arguments) {
  if (arguments.rest.empty()) {
    return InvalidArgument("lock takes a lock name argument and an optional command to execute");
  }
  if (arguments.holder) return ShowHolder(arguments);
  if (arguments.rest.size() > 1) RETURN_IF_ERROR(CheckProgram(arguments.rest[1]));
  return AcquireAndHold(arguments, {.ttl = absl::Seconds(arguments.ttl)}, "session expired",
                        {arguments.rest.begin() + 1, arguments.rest.end()});
}

Outcome ListenToElection(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::RangeResponse()));
  const std::stop_token stop = StopOnSignals();
  const client::Backend store{session.Connect(), session.call_options(), session.OutageWarning()};
  const absl::Status end = store.WatchLeader(arguments.rest[0], stop, [&](const auto& leader) {
    if (!leader.kvs().empty()) PrintNow(leader, session.style());
    return true;
  });
  return stop.stop_requested() ? kOk : Fail(kError, "elect: observer lost: " + Text(end));
}

struct ElectArguments : Arguments {
  bool listen = Bind(&listen, "listen", "observe the election instead of taking part", "", 'l');
};

Outcome Elect(const ElectArguments& arguments) {
  const size_t count = arguments.rest.size();
  if (count != 1 && count != 2) {
    return InvalidArgument(
        "elect takes one election name argument and an optional proposal argument");
  }
  if (count == 1 && !arguments.listen) {
    return InvalidArgument("no proposal argument but -l not set");
  }
  if (count == 2 && arguments.listen) return InvalidArgument("proposal given but -l is set");
  if (count == 1) return ListenToElection(arguments);
  return AcquireAndHold(arguments, {.value = arguments.rest[1], .ttl = kElectionTtl},
                        "elect: session expired");
}

}  // namespace

std::vector<Command> LockCommands() {
  return {
      {.name = "lock",
       .summary = "Acquire a lock, or show who holds it",
       .arguments = "<name> [program arguments...]",
       .text = "Waits for the lock, prints its key and holds it until SIGINT or SIGTERM.\n\n"
               "If you specify a program, kvctl runs it while holding the lock, with\n"
               "ETCD_LOCK_KEY and ETCD_LOCK_REV in its environment, and exits with the program's\n"
               "exit code. If the lock is lost, kvctl prints a warning, lets the program finish,\n"
               "and exits with a nonzero code.\n\n"
               "Examples:\n"
               "  kvctl lock deploy\n"
               "  kvctl lock deploy --holder\n"
               "  kvctl lock deploy -- sh -c 'echo holding $ETCD_LOCK_KEY'",
       .run = HoldLock},
      {.name = "elect",
       .summary = "Campaign in a leader election, or observe it",
       .arguments = "<name> [proposal]",
       .text = "Waits to win the election, prints the leader key and remains the leader until\n"
               "SIGINT or SIGTERM. Other clients see <proposal> as the leader's value. With\n"
               "--listen, prints the current leader and every leader change.\n\n"
               "Examples:\n"
               "  kvctl elect scheduler host-1\n"
               "  kvctl elect -l scheduler",
       .run = Elect}};
}

}  // namespace kv::kvctl
