#include <fmt/format.h>
#include <kvd/lock.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <cstdlib>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "client/cpp/backend.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/program.h"
#include "client/kvctl/keys/supervisor.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "proto/kvd/v1/browse.pb.h"

namespace kv::kvctl {
namespace {

constexpr absl::Duration kElectionTtl = absl::Seconds(60);  // As in etcdctl.
constexpr absl::Duration kLockCheckInterval = absl::Milliseconds(50);
constexpr absl::Duration kGraceAfterLoss = absl::Seconds(1);  // From SIGTERM to SIGKILL.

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

int ReportFailure(const absl::Status& status) {
  return status.ok()
             ? kOk
             : Fail(ExitCodeOf(status), ErrorText(status, client::WriteOutcome::kNotDone, ""));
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

std::vector<std::string> LockVariables(const kvd::Lock& lock, int64_t revision) {
  return {"ETCD_LOCK_KEY=" + lock.key(), fmt::format("ETCD_LOCK_REV={}", revision)};
}

// Calls `run`, and only warns if the lock is lost in the meantime.
ProgramResult RunDespiteLoss(const kvd::Lock& lock, absl::FunctionRef<ProgramResult()> run) {
  const std::jthread loss_monitor([&lock](const std::stop_token& stop) {
    if (!lock.AwaitLoss(absl::InfiniteDuration(), stop)) return;
    Warn(fmt::format(
        "the lock {} was lost, or its lease cannot be renewed; the program is still running",
        PrintableName(lock.key())));
  });
  return run();
}

// Runs the program, and has the supervisor stop it before the lease can expire.
ProgramResult RunWhileHeld(const kvd::Lock& lock, int64_t revision, absl::Duration ttl,
                           Supervisor& supervisor) {
  ttl = std::max(ttl, lock.lease().TimeLeft());  // The server may have raised the TTL.
  // A renewal is due when 2/3 of the TTL are left, and may take 1/3, so SIGTERM waits for a second
  // attempt. The margin for SIGKILL covers a busy machine and a clock that runs slow.
  const absl::Duration terminate_margin = ttl / 4;
  const absl::Duration kill_margin = ttl / 10;
  bool lost = false;
  const auto update_deadlines = [&] {
    if (lost) return;
    const absl::Duration now = Supervisor::Now();
    const absl::Duration left = lock.lease().TimeLeft();
    lost = left == absl::ZeroDuration();
    // If the lock was revoked, the next holder may already be running, so allow little time.
    supervisor.SetDeadlines(
        now, left - terminate_margin,
        lost ? std::min(terminate_margin - kill_margin, kGraceAfterLoss) : left - kill_margin);
  };
  update_deadlines();
  supervisor.Start(LockVariables(lock, revision));
  for (bool warned = false;; update_deadlines()) {
    if (auto end = supervisor.Await(kLockCheckInterval)) return *std::move(end);
    if (!supervisor.missed_deadline() || std::exchange(warned, true)) continue;
    Warn(fmt::format("the lock {} was lost, or its lease cannot be renewed; stopping the program",
                     PrintableName(lock.key())));
  }
}

// Releases the lock after the program has ended, and returns the exit code.
int ReleaseAfterProgram(const kvd::Client& store, const kvd::Lock& lock, const ProgramResult& end) {
  const std::string key = PrintableName(lock.key());
  const absl::Status own = ReadOwnKey(store, lock).status();
  int code = ReportFailure(lock.Release());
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

// The keys that are in a lock's queue.
struct LockQueue {
  std::string text;           // Describes what is in the way. Empty if the lock is free.
  bool has_stranger = false;  // Whether a key is not that of a holder or waiter.
};

absl::StatusOr<LockQueue> ReadLockQueue(const kvd::Client& store, const std::string& name) {
  constexpr int64_t kKeysToInspect = 8;
  pb::RangeRequest request = client::LockHolderRequest(name);
  request.set_limit(kKeysToInspect);
  ASSIGN_OR_RETURN(const auto found, client::Backend::Of(store).Call(client::kRange, request));
  for (const mvccpb::KeyValue& pair : found.kvs()) {
    if (pair.key() == fmt::format("{}/{:x}", name, pair.lease()) && pair.lease() != 0) continue;
    return LockQueue{
        fmt::format("the key {} is in the way{}. Every key under {} counts as a holder of the "
                    "lock, so choose a name that has no other keys under it",
                    GoQuoted(pair.key()), pair.lease() == 0 ? ", and it never expires" : "",
                    GoQuoted(name + '/')),
        true};
  }
  if (found.kvs().empty()) return LockQueue();
  return LockQueue{fmt::format("it is held by {}", GoQuoted(found.kvs(0).key()))};
}

// Acquires the lock. kvctl also says why it has to wait, or why it has given up.
absl::StatusOr<kvd::Lock> AcquireAndExplain(const kvd::Client& store, const std::string& name,
                                            const kvd::LockOptions& options) {
  if (!Quirks().terse_errors && options.wait > absl::ZeroDuration()) {
    ASSIGN_OR_RETURN(const LockQueue queue, ReadLockQueue(store, name));
    // Waiting for another holder is normal, so only a person is told about it.
    if (queue.has_stranger || (!queue.text.empty() && isatty(STDERR_FILENO) != 0)) {
      Warn(fmt::format("waiting for the lock {}: {}", GoQuoted(name), queue.text));
    }
  }
  absl::StatusOr<kvd::Lock> lock = kvd::Lock::Acquire(store, name, options);
  if (!absl::IsAlreadyExists(lock.status())) return lock;
  const std::string why = ReadLockQueue(store, name).value_or(LockQueue()).text;
  return AlreadyExists("cannot acquire the lock {} within {}: {}", GoQuoted(name),
                       GoDuration(options.wait), why.empty() ? "another client held it" : why);
}

struct LockedProgram {
  std::vector<std::string> words = {};  // Empty if there is no program.
  bool keep_running = false;            // Whether it may continue without the lock.
};

// Holds the lock until `program` exits or, without a program, until a signal arrives.
// `lost_lock_message` is the error message for a lost lock.
Outcome AcquireAndHold(const Arguments& arguments, kvd::LockOptions options,
                       const char* lost_lock_message, const LockedProgram& program = {}) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::RangeResponse()));
  std::optional<Supervisor> supervisor;
  if (program.words.empty() || Quirks().lock_never_signals) {
    options.stop = StopOnSignals();
  } else {
    std::stop_source stop;
    options.stop = stop.get_token();
    ASSIGN_OR_RETURN(supervisor,
                     Supervisor::Create(program.words, [stop]() mutable { stop.request_stop(); }));
  }
  const kvd::Client store = client::Backend{session.Connect(), session.call_options()}.ToClient();
  const auto lock = AcquireAndExplain(store, arguments.rest[0], options);
  if (options.stop.stop_requested()) return Fail(kError, "context canceled");
  if (absl::IsAborted(lock.status())) return Fail(kError, lost_lock_message);
  if (absl::IsAlreadyExists(lock.status())) return Fail(kConflict, Text(lock.status()));
  if (!lock.ok()) return ReportFailure(lock.status());
  const auto own = ReadOwnKey(store, *lock);
  if (!own.ok()) return ReportFailure(own.status());
  const int64_t revision = own->header().revision();
  if (supervisor && !program.keep_running) {
    const ProgramResult end = RunWhileHeld(*lock, revision, options.ttl, *supervisor);
    if (!supervisor->missed_deadline()) return ReleaseAfterProgram(store, *lock, end);
    Fail(kError,
         fmt::format("the lock {} was lost while the program was running, or could not be renewed "
                     "in time, so the program was stopped; a higher --ttl tolerates longer outages",
                     PrintableName(lock->key())));
    // Release the lock only if renewals work again, because that would block during an outage.
    if (lock->lease().TimeLeft() < options.ttl / 2) std::_Exit(kError);
    return kError;
  }
  if (!program.words.empty()) {
    const ProgramResult end = RunDespiteLoss(*lock, [&] {
      if (!supervisor) return RunProgram(program.words, LockVariables(*lock, revision));
      supervisor->Start(LockVariables(*lock, revision));
      for (;;) {
        if (auto result = supervisor->Await(absl::InfiniteDuration())) return *std::move(result);
      }
    });
    return ReleaseAfterProgram(store, *lock, end);
  }
  PrintNow(*own, session.style());
  if (!lock->AwaitLoss(absl::InfiniteDuration(), options.stop))
    return ReportFailure(lock->Release());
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
  std::string ttl =
      Bind(&ttl, "ttl", "time until a killed holder's lock is released (default unit: s)", "10");
  bool holder =
      Bind(&holder, "holder", "show the current holder and the number of waiters, then exit");
  bool keep_running =
      Bind(&keep_running, "keep-running", "let the program continue if the lock is lost");
  absl::Duration timeout =
      Bind(&timeout, "timeout", "give up after waiting this long (0: don't wait; default: never)");
};

Outcome HoldLock(const LockArguments& arguments) {
  if (arguments.rest.empty()) {
    return InvalidArgument("lock takes a lock name argument and an optional command to execute");
  }
  const bool has_timeout = arguments.Given("timeout");
  if (arguments.holder && (has_timeout || arguments.Given("ttl"))) {
    return InvalidArgument("--holder cannot be combined with --timeout or --ttl");
  }
  if (arguments.keep_running && arguments.rest.size() == 1) {
    return InvalidArgument("--keep-running requires a program");
  }
  if (arguments.holder) return ShowHolder(arguments);
  ASSIGN_OR_RETURN(const int64_t ttl, ParseTtlSeconds(arguments.ttl));
  if (ttl < 0 && !Quirks().lenient_arguments) return InvalidArgument("--ttl must not be negative");
  const absl::Duration wait = has_timeout ? arguments.timeout : absl::InfiniteDuration();
  if (arguments.rest.size() > 1) RETURN_IF_ERROR(CheckProgram(arguments.rest[1]));
  return AcquireAndHold(arguments, {.ttl = absl::Seconds(ttl), .wait = wait}, "session expired",
                        {.words = {arguments.rest.begin() + 1, arguments.rest.end()},
                         .keep_running = arguments.keep_running});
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
  return stop.stop_requested() ? kOk : Fail(ExitCodeOf(end), "elect: observer lost: " + Text(end));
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
       .text = "Waits for the lock, prints its key and holds it until SIGINT or SIGTERM. If\n"
               "--timeout expires first, the exit code is 9. Every key under <name>/ counts as a\n"
               "holder, so keep other keys out of that prefix.\n\n"
               "If you specify a program, kvctl runs it while holding the lock, with\n"
               "ETCD_LOCK_KEY and ETCD_LOCK_REV in its environment, and exits with the program's\n"
               "exit code. kvctl forwards signals to the program, and holds the lock until the\n"
               "program exits. If kvctl is killed, so are the program and its children.\n\n"
               "If kvctl can't renew the lock, it sends SIGTERM and then SIGKILL to the program\n"
               "and its children before the lock can expire, and exits with code 1.\n"
               "etcdctl doesn't signal the program at all.\n\n"
               "Examples:\n"
               "  kvctl lock deploy\n"
               "  kvctl lock deploy --holder\n"
               "  kvctl lock deploy --timeout 0 -- echo acquired\n"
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
