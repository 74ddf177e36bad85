// Uses the public client library against a real cluster. cpp_library_test.py runs it.
#include <grpc/grpc.h>
#include <kvd/lock.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cstdlib>
#include <future>
#include <iostream>
#include <map>

// The release build has no Catch2.
#define EXPECT(...) Expect((__VA_ARGS__), #__VA_ARGS__, __LINE__)

namespace kvd {
namespace {

using Events = std::vector<Event>;
using Texts = std::vector<std::string>;

constexpr absl::Duration kLongTtl = absl::Hours(1);
constexpr absl::Duration kNow = absl::ZeroDuration();

void Expect(bool holds, const std::string& what, int line) {
  if (holds) return;
  std::cerr << "line " << line << ": " << what << '\n';
  std::_Exit(1);
}

template <typename T>
T Must(absl::StatusOr<T> result, int line = __builtin_LINE()) {
  Expect(result.ok(), result.status().ToString(), line);
  return *std::move(result);
}

// Waits until cpp_library_test.py has done `action`.
void Ask(std::string action) {
  std::cout << action << '\n' << std::flush;
  EXPECT(std::getline(std::cin, action).good());
}

size_t Count(const Client& client, const std::string& prefix) {
  return Must(client.Commit({.then = {Op::Get(KeyRange::Prefix(prefix))}})).found.size();
}

Lock Take(const Client& client, const std::string& name) {
  return Must(Lock::Acquire(client, name, {.value = "first", .ttl = kLongTtl, .wait = kNow}));
}

// Returns when the new waiter is in the queue.
std::future<absl::StatusOr<Lock>> Queue(const Client& client, const std::string& name,
                                        const std::stop_token& stop = {}) {
  const size_t before = Count(client, name);
  auto waiter = std::async(std::launch::async, Lock::Acquire, client, name,
                           LockOptions{.value = "next", .ttl = kLongTtl, .stop = stop});
  while (Count(client, name) == before) {
  }
  return waiter;
}

void Keys(const Client& client) {
  const std::string bytes("\0\xff", 2);
  EXPECT(!Must(client.Get("app/k")));
  const Revision created = Must(client.Put("app/k", "old"));
  EXPECT(!Must(client.CompareAndSwap("app/k", 0, "wrong")));
  EXPECT(Must(client.CompareAndSwap("app/k", created, bytes)));
  EXPECT(!Must(client.CompareAndSwap("app/k", created, "wrong")));
  const KeyValue got = Must(client.Get("app/k")).value();
  EXPECT(got.value == bytes && got.version == 2);
  EXPECT(got.create_revision == created && got.mod_revision == created + 1);

  const Txn move{.when = {Compare::Value("app/k", bytes),
                          {"app/k", Compare::kVersion, Compare::kGreater, 1},
                          {"app/k", Compare::kCreateRevision, Compare::kLess, created + 1},
                          {"app/k", Compare::kModRevision, Compare::kNotEqual, created}},
                 .then = {Op::Delete({"app/k"}), Op::Put("app/k2", "moved")},
                 .otherwise = {Op::Get({"app/k2"})}};
  const TxnResult first = Must(client.Commit(move));
  EXPECT(first.succeeded && first.deleted == 1 && first.revision == created + 2);
  const TxnResult second = Must(client.Commit(move));
  EXPECT(!second.succeeded && second.found.at(0).value == "moved");
  EXPECT(Must(client.Delete(KeyRange::Prefix("app/k"))) == 1);
  Must(client.Put("app/k", "v"));
  EXPECT(Must(client.Delete({"app/k"})) == 1 && Must(client.Delete({"app/k"})) == 0);

  const absl::Status denied = client.Put("other", "v").status();
  EXPECT(absl::IsPermissionDenied(denied) && KindOf(denied) == ErrorKind::kPermissionDenied);
  const absl::Status unwatched = client.Watch({"other"}, 0, nullptr);
  EXPECT(absl::IsFailedPrecondition(unwatched) && KindOf(unwatched) == KindOf(denied));
  EXPECT(absl::IsInvalidArgument(client.Put("", "v").status()));
  EXPECT(absl::IsInvalidArgument(client.Put("app/k", std::string(1'600'000, 'v')).status()));
  const absl::Status huge = client.Put("app/k", std::string(5'000'000, 'v')).status();
  EXPECT(IsPermanent(huge) && !OutcomeUnknown(huge));
  EXPECT(!Client::Connect({.ca_file = "/dev/null"}).ok());
  EXPECT(!Client::Connect({.endpoints = {"ftp://host"}}).ok());
}

void ScanAndWatch(const Client& client) {
  const KeyRange range = KeyRange::Prefix("app/s/");
  Texts keys;
  for (int batch = 0; batch < 3; ++batch) {
    Txn txn;
    while (txn.then.size() < 50) {
      keys.push_back("app/s/" + std::to_string(1000 + keys.size()));
      txn.then.push_back(Op::Put(keys.back(), "v"));
    }
    Must(client.Commit(txn));
  }
  Texts seen;
  const Revision at = Must(client.Scan(range, [&](const KeyValue& pair) {
    if (seen.empty()) Must(client.Delete(range));  // The second page must not notice that.
    seen.push_back(pair.key);
    return true;
  }));
  EXPECT(seen == keys);
  Must(client.Put("app/s/new", "v"));
  Texts changes;
  const auto note = [&](const Events& events) {
    changes.push_back((events[0].deleted ? "-" : "+") + std::to_string(events.size()));
    return events.back().kv.key != "app/s/new";
  };
  EXPECT(client.Watch(range, at + 1, note).ok() && changes == Texts{"-150", "+1"});
  std::stop_source stop;
  const auto stops = [&](const Events&) { return stop.request_stop(); };
  EXPECT(absl::IsCancelled(client.Watch(range, at + 2, stops, stop.get_token())));
  Ask("compact");
  EXPECT(IsCompacted(client.Watch(range, at, note)));
  EXPECT(IsCompacted(client.Scan(range, nullptr, at).status()));
}

void Leases(const Client& client) {
  int64_t id = 0;
  {
    const Lease lease = Must(Lease::Grant(Must(Client::FromEnvironment()), kLongTtl));
    id = lease.id();
    Must(client.Put("app/alive", "v", id));
    EXPECT(Must(client.Get("app/alive")).value().lease == id && !lease.AwaitLoss(kNow));
  }
  EXPECT(!Must(client.Get("app/alive")));
  const absl::Status ended = client.Put("app/alive", "v", id).status();
  EXPECT(absl::IsNotFound(ended) && KindOf(ended) == ErrorKind::kLeaseLost && !IsPermanent(ended));
}

void Locks(const Client& client) {
  const std::string name = "app/lock";
  const Lock first = Take(client, name);
  for (const absl::Duration wait : {kNow, absl::Milliseconds(20)}) {
    const absl::Status held = Lock::Acquire(client, name, {"", kLongTtl, wait}).status();
    EXPECT(absl::IsAlreadyExists(held) && KindOf(held) == ErrorKind::kLockHeld);
  }
  std::stop_source stop;
  auto leaves = Queue(client, name, stop.get_token());
  auto waits = Queue(client, name);
  stop.request_stop();
  EXPECT(absl::IsCancelled(leaves.get().status()) && Count(client, name) == 2);
  EXPECT(Must(client.Commit({{first.StillHeld()}})).succeeded);
  EXPECT(waits.wait_for(std::chrono::milliseconds(50)) == std::future_status::timeout);
  EXPECT(first.Release().ok() && first.Release().ok() && first.AwaitLoss(kNow));
  const Lock second = Must(waits.get());
  EXPECT(second.fencing_token() > first.fencing_token());
  EXPECT(!Must(client.Commit({{first.StillHeld()}})).succeeded);

  auto evicted = Queue(client, name);
  Must(client.Delete(KeyRange::Prefix(name)));
  EXPECT(second.AwaitLoss() && absl::IsAborted(evicted.get().status()));
}

void Fences(const Client& client) {
  const Lock lock = Take(client, "app/fenced");
  const auto put = [&](const std::string& value, std::optional<Revision> expected) {
    const PutOptions options{.if_mod_revision = expected, .fence = lock.fence()};
    return KindOf(client.Put("app/report", value, options).status());
  };
  EXPECT(put("held", std::nullopt) == ErrorKind::kNone);
  EXPECT(put("exists", 0) == ErrorKind::kConditionFailed);
  EXPECT(lock.Release().ok());
  EXPECT(put("lost", std::nullopt) == ErrorKind::kLockLost &&
         put("both", 0) == ErrorKind::kLockLost);
  EXPECT(absl::IsInvalidArgument(client.Put("app/report", "", {.fence = Fence{"app/x"}}).status()));
  EXPECT(Must(client.Get("app/report")).value().value == "held");
}

void Election(const Client& client) {
  Texts seen;
  std::optional<Lock> lock;
  std::future<absl::StatusOr<Lock>> next;
  const auto each = [&](const std::optional<KeyValue>& leader) {
    seen.push_back(leader ? leader->value : "nobody");
    if (seen.size() == 1) lock = Take(client, "app/boss");
    if (seen.size() == 2) {
      next = Queue(client, "app/boss");
      Must(client.Put(lock->key(), "moved", lock->lease().id()));
    }
    if (seen.size() == 3) lock.reset();
    if (seen.size() == 4) Must(next.get());
    return seen.size() < 5;
  };
  EXPECT(WatchLeader(client, "app/boss", each).ok());
  EXPECT(seen == Texts{"nobody", "first", "moved", "next", "nobody"});
}

void Api(const Client& client) {
  for (const auto part : {Keys, ScanAndWatch, Leases, Locks, Fences, Election}) part(client);
}

void Counters(const Client& client) {
  EXPECT(Must(client.Increment("app/n")) == 1 && Must(client.Increment("app/n", -5)) == -4);
  Must(client.Put("app/n", "text"));
  EXPECT(KindOf(client.Increment("app/n").status()) == ErrorKind::kInvalidRequest);
}

void Ttls(const Client& client) {
  for (const PutOptions& invalid : {PutOptions{.ttl = kNow}, {.ttl = kLongTtl, .lease = 1}}) {
    EXPECT(absl::IsInvalidArgument(client.Put("app/t", "v", invalid).status()));
  }
  const Revision put = Must(client.Put("app/t", "v", {.ttl = absl::Milliseconds(1)}));
  EXPECT(client.Watch({"app/t"}, put, [](const Events& e) { return !e[0].deleted; }).ok());
}

void KvdApi(const Client& client) {
  for (const auto part : {Api, Counters, Ttls}) part(client);
}

// A cluster before version 5 has TTLs, and gets counters with its upgrade.
void Upgrade(const Client& client) {
  for (const auto part : {Api, Ttls}) part(client);
  EXPECT(KindOf(client.Increment("app/n").status()) == ErrorKind::kUnsupported);
  Ask("upgrade");
  Counters(client);
}

void EtcdApi(const Client& client) {
  Api(client);
  EXPECT(KindOf(client.Increment("app/n").status()) == ErrorKind::kUnsupported);
  EXPECT(absl::IsUnimplemented(client.Put("app/t", "v", {.ttl = kLongTtl}).status()));
}

// The program's member dies, and a compaction removes the revisions at which its watches resume.
void Failover(const Client& client) {
  const Lock first = Take(client, "lock");
  auto waits = Queue(client, "lock");
  Texts seen;
  const auto each = [&](const std::optional<KeyValue>& leader) {
    seen.push_back(leader.value().value);
    if (seen.size() > 1) return false;
    Ask("fail_over");
    EXPECT(!first.AwaitLoss(kNow));
    EXPECT(Must(client.Delete({first.key()})) == 1);
    return true;
  };
  EXPECT(WatchLeader(client, "lock", each).ok() && seen == Texts{"first", "next"});
  EXPECT(first.AwaitLoss() && Must(waits.get()).fencing_token() == first.fencing_token() + 1);
}

void Outage(const Client& client) {
  const Lease lease = Must(Lease::Grant(client, absl::Seconds(10)));
  EXPECT(!lease.AwaitLoss(absl::Seconds(11)));  // It is renewed until the outage.
  // A client leaves a hung connection, so each write needs its own to be sent at all.
  const Client other = Must(Client::FromEnvironment());
  for (const Client& each : {client, other}) Must(each.Put("k", "v"));
  Ask("pause");
  EXPECT(OutcomeUnknown(client.Put("k", "v").status()));
  EXPECT(OutcomeUnknown(other.Commit({.otherwise = {Op::Put("k", "v")}}).status()));
  const absl::Status unsent = Must(Client::FromEnvironment()).Put("k", "v").status();
  EXPECT(absl::IsDeadlineExceeded(unsent) && KindOf(unsent) == ErrorKind::kUnavailable);
  EXPECT(lease.AwaitLoss(absl::Seconds(1)));  // With the three timeouts, that exceeds the TTL.
  Ask("resume");
}

// Another client has the lock.
void Shared(const Client& client) {
  auto waits = Queue(client, "lock");
  EXPECT(waits.wait_for(std::chrono::milliseconds(50)) == std::future_status::timeout);
  Ask("release");
  Must(waits.get());
}

// Prints each value of the key k.
void PrintValues(const Client& client) {
  const absl::Status end = client.Watch({"k"}, 1, [](const Events& events) {
    for (const Event& event : events) std::cout << event.kv.value << '\n' << std::flush;
    return true;
  });
  Expect(end.ok(), end.ToString(), __LINE__);
}

// A program that forks after it has destroyed its client, as a daemon does, can connect again.
void Fork() {
  const auto increment = [] { return Must(Must(Client::FromEnvironment()).Increment("n")); };
  for (const int64_t count : {1, 3}) {
    EXPECT(increment() == count);
    // Destroying a client must not shut gRPC down, which blocks for 10 s after a large request.
    EXPECT(grpc_is_initialized() != 0);
    const pid_t child = fork();
    if (child == 0) {
      alarm(100);
      std::_Exit(increment() == count + 1 ? 0 : 1);
    }
    int status = -1;
    EXPECT(waitpid(child, &status, 0) == child && status == 0);
  }
}

}  // namespace
}  // namespace kvd

int main(int argc, char** argv) {
  if (std::string(argv[argc - 1]) == "fork") {
    kvd::Fork();
    return 0;
  }
  const std::map<std::string, void (*)(const kvd::Client&)> scenarios = {
      {"kvd", kvd::KvdApi},        {"etcd", kvd::EtcdApi},  {"upgrade", kvd::Upgrade},
      {"failover", kvd::Failover}, {"outage", kvd::Outage}, {"shared", kvd::Shared},
      {"watch", kvd::PrintValues}};
  scenarios.at(argv[argc - 1])(kvd::Must(kvd::Client::FromEnvironment()));
}
