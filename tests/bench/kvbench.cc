// kvbench puts load on a server that speaks the etcd v3 API and measures it.
//
//   kvbench put --endpoints=127.0.0.1:2379 --conns=10 --streams=10 --duration=10 --warmup=2
//
// It prints one JSON object: the settings, throughput, latency percentiles in milliseconds, the
// number of responses by gRPC status, and CPU time per operation of the client. With --pids it also
// prints CPU time per operation and resident memory of the server processes. ./dev bench uses it to
// compare kvd with etcd. For `kvbench kubernetes`, see kubernetes_load.h, and for
// `kvbench counter`, see counter_load.h.

#include <unistd.h>

#include <CLI/CLI.hpp>
#include <cstdio>
#include <cstring>
#include <exception>
#include <fstream>
#include <map>
#include <optional>
#include <random>
#include <sstream>

#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "server/raft/random.h"
#include "tests/bench/counter_load.h"
#include "tests/bench/figures.h"
#include "tests/bench/grpc_load.h"
#include "tests/bench/histogram.h"
#include "tests/bench/kubernetes_load.h"
#include "tests/bench/sessions.h"

namespace kv::bench {
namespace {

struct Options {
  LoadPlan plan;
  std::string target = "all";
  std::vector<int> pids;
  uint64_t key_space = 100'000;
  size_t key_bytes = 16;
  size_t value_bytes = 256;
  bool sequential = false;
  int64_t ttl = 3600;   // Of granted leases, in seconds.
  bool leased = false;  // Attach each key to the lease with the same number.
  bool native = false;  // Put and get through kvd.v1.KV.
  size_t sessions = 0;  // If not 0, each native put has an identity.
  bool serializable = false;
  bool count_only = false;
  bool keys_only = false;
  bool whole_range = false;      // Read all keys instead of one.
  bool from_random_key = false;  // Read from a random key to the end.
  int64_t limit = 0;
  double reads = 0.9;
  std::string watched = "others";  // See --watched.
  std::string path;                // The method of `repeat`.
  std::string request_file;
};

constexpr int64_t kRenewedLease = 4711;

std::string KeyOf(const Options& options, char first, uint64_t number) {
  const std::string digits = std::to_string(number);
  const size_t width = options.key_bytes - 1;
  return first + std::string(digits.size() < width ? width - digits.size() : 0, '0') + digits;
}

// Creates the requests of one workload.
class Workload {
 public:
  Workload(std::string name, const Options& options)
      : name_(std::move(name)), options_(options), random_(options.plan.seed) {
    value_.resize(options.value_bytes);
    for (char& byte : value_) byte = static_cast<char>(random_());
    if (name_ == "repeat") {
      std::ostringstream request;
      request << std::ifstream(options.request_file, std::ios::binary).rdbuf();
      value_ = request.str();
    }
    if (options.sessions > 0) sessions_.emplace(options.plan, options.sessions);
  }

  Request Next(size_t slot) {
    if (name_ == "repeat") return {.path = options_.path.c_str(), .message = value_};
    if (name_ == "put") return Put(slot);
    if (name_ == "range") return Range();
    if (name_ == "txn") return Txn();
    if (name_ == "lease-grant") return LeaseGrant();
    if (name_ == "lease-keepalive") return LeaseKeepAlive();
    if (name_ == "snapshot") return {.path = "/etcdserverpb.Maintenance/Snapshot", .message = {}};
    const double draw =
        static_cast<double>(random_() >> 11) / static_cast<double>(uint64_t{1} << 53);
    return draw < options_.reads ? Range() : Put(slot);
  }

 private:
  uint64_t Number() {
    return options_.sequential ? next_++ % options_.key_space : random_() % options_.key_space;
  }
  std::string Key() { return KeyOf(options_, 'k', Number()); }
  static int64_t LeaseOf(uint64_t number) { return static_cast<int64_t>(number) + 1; }

  Request NativePut(size_t slot) {
    kvd::v1::PutRequest put;
    put.set_key(Key());
    put.set_value(Value());
    if (sessions_) *put.mutable_write_id() = sessions_->Next(slot);
    return {.path = "/kvd.v1.KV/Put", .message = put.SerializeAsString()};
  }

  Request NativeGet() {
    kvd::v1::GetRequest get;
    get.set_key(Key());
    get.set_allow_stale(options_.serializable);
    return {.path = "/kvd.v1.KV/Get", .message = get.SerializeAsString()};
  }

  Request Put(size_t slot) {
    if (options_.native) return NativePut(slot);
    etcdserverpb::PutRequest put;
    const uint64_t number = Number();
    put.set_key(KeyOf(options_, 'k', number));
    if (options_.leased) put.set_lease(LeaseOf(number));
    put.set_value(Value());
    return {.path = "/etcdserverpb.KV/Put", .message = put.SerializeAsString()};
  }

  Request Range() {
    if (options_.native) return NativeGet();
    etcdserverpb::RangeRequest range;
    range.set_key(Key());
    if (options_.whole_range) range.set_key("k");
    if (options_.whole_range || options_.from_random_key) range.set_range_end("l");
    range.set_limit(options_.limit);
    range.set_serializable(options_.serializable);
    range.set_count_only(options_.count_only);
    range.set_keys_only(options_.keys_only);
    return {.path = "/etcdserverpb.KV/Range", .message = range.SerializeAsString()};
  }

  // A typical transaction of a controller: compare a key and put it. The condition always holds.
  Request Txn() {
    etcdserverpb::TxnRequest txn;
    const std::string key = Key();
    auto* compare = txn.add_compare();
    compare->set_key(key);
    compare->set_target(etcdserverpb::Compare::VERSION);
    compare->set_result(etcdserverpb::Compare::GREATER);
    compare->set_version(-1);
    auto* put = txn.add_success()->mutable_request_put();
    put->set_key(key);
    put->set_value(Value());
    return {.path = "/etcdserverpb.KV/Txn", .message = txn.SerializeAsString()};
  }

  Request LeaseGrant() {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_ttl(options_.ttl);
    if (options_.sequential) grant.set_id(LeaseOf(Number()));
    return {.path = "/etcdserverpb.Lease/LeaseGrant", .message = grant.SerializeAsString()};
  }

  // A stream of its own for each request, as etcd's client does it (KeepAliveOnce).
  static Request LeaseKeepAlive() {
    etcdserverpb::LeaseKeepAliveRequest renewal;
    renewal.set_id(kRenewedLease);
    return {.path = "/etcdserverpb.Lease/LeaseKeepAlive", .message = renewal.SerializeAsString()};
  }

  // Random bytes, new for each request, so that no store can compress them, not even together.
  const std::string& Value() {
    raft::SplitMix64 words(random_());  // Fast, because the servers need the processors.
    for (size_t i = 0; i + 8 <= value_.size(); i += 8) {
      const uint64_t fresh = words.Next();
      std::memcpy(&value_[i], &fresh, 8);
    }
    return value_;
  }

  const std::string name_;
  const Options& options_;
  std::mt19937_64 random_;
  std::string value_;
  uint64_t next_ = 0;
  std::optional<SessionPool> sessions_;
};

// Returns the endpoints that match --target.
std::vector<std::string> Select(const LoadPlan& plan, const std::string& target) {
  if (target == "all") return plan.endpoints;
  std::vector<std::string> selected;
  for (const std::string& endpoint : plan.endpoints) {
    const Response answer = CallOnce(endpoint, plan.credentials,
                                     {.path = "/etcdserverpb.Maintenance/Status", .message = {}});
    etcdserverpb::StatusResponse status;
    if (answer.grpc_status != 0 || !status.ParseFromString(answer.message)) continue;
    const bool leads = status.leader() == status.header().member_id();
    if (leads == (target == "leader")) selected.push_back(endpoint);
  }
  return selected;
}

void GrantRenewedLease(const Options& options) {
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_id(kRenewedLease);
  grant.set_ttl(options.ttl);
  CallOnce(options.plan.endpoints.front(), options.plan.credentials,
           {.path = "/etcdserverpb.Lease/LeaseGrant", .message = grant.SerializeAsString()});
}

int Measure(const std::string& name, Options& options) {
  options.plan.endpoints = Select(options.plan, options.target);
  if (options.plan.endpoints.empty()) {
    std::fprintf(stderr, "kvbench: no endpoint matches --target=%s; check --endpoints\n",
                 options.target.c_str());
    return 1;
  }
  if (name == "lease-keepalive") GrantRenewedLease(options);
  options.plan.watch.all_keys = options.watched == "all";
  options.plan.watch.key = [&options](int watcher) {
    const auto number = static_cast<uint64_t>(watcher);
    return options.watched == "written" ? KeyOf(options, 'k', number % options.key_space)
                                        : KeyOf(options, 'w', number);
  };
  Workload workload(name, options);
  Histogram latency;
  std::map<int, uint64_t> answers;
  std::map<int, Usage> before;
  std::map<int, Usage> after;
  double client_seconds = 0;
  const LoadOutcome outcome = RunLoad(
      options.plan, [&](size_t slot) { return workload.Next(slot); },
      [&](uint64_t nanoseconds, const Response& response) {
        latency.Add(nanoseconds);
        ++answers[response.grpc_status];
      },
      {.warm =
           [&] {
             for (int pid : options.pids) before[pid] = UsageOf(pid);
             client_seconds = UsageOf(getpid()).cpu_seconds;
           },
       .done =
           [&] {
             for (int pid : options.pids) after[pid] = UsageOf(pid);
             client_seconds = UsageOf(getpid()).cpu_seconds - client_seconds;
           }});
  if (!outcome.error.empty()) {
    std::fprintf(stderr, "kvbench: %s\n", outcome.error.c_str());
    return 1;
  }
  const auto operations = static_cast<double>(latency.count());
  Json out;
  out["workload"] = name;
  out["connections"] = options.plan.connections;
  out["streams"] = options.plan.streams;
  out["rate"] = options.plan.rate;
  out["seconds"] = outcome.seconds;
  out["operations"] = latency.count();
  out["per_second"] = outcome.seconds > 0 ? operations / outcome.seconds : 0;
  out["latency_ms"] = Milliseconds(latency);
  out["answers"] = Json::object();
  for (const auto& [status, count] : answers) out["answers"][std::to_string(status)] = count;
  out["unanswered"] = outcome.unanswered;
  if (options.plan.watch.watchers > 0) {
    out["watchers"] = options.plan.watch.watchers;
    out["events_per_second"] =
        outcome.seconds > 0 ? static_cast<double>(outcome.events) / outcome.seconds : 0;
  }
  out["client_cpu_us_per_op"] = client_seconds * 1e6 / operations;
  double server = 0;
  for (int pid : options.pids) {
    server += after[pid].cpu_seconds - before[pid].cpu_seconds;
    out["rss_bytes"].push_back(after[pid].rss_bytes);
  }
  if (!options.pids.empty()) out["server_cpu_us_per_op"] = server * 1e6 / operations;
  std::printf("%s\n", out.dump().c_str());
  return 0;
}

void AddCredentials(CLI::App& app, Credentials& credentials) {
  app.add_option("--cacert", credentials.ca_file, "Use TLS, and trust this CA");
  app.add_option("--token", credentials.token, "Token of a user, from Authenticate");
}

void AddOptions(CLI::App& app, Options& options) {
  app.add_option("--endpoints", options.plan.endpoints, "host:port of the servers, comma-separated")
      ->delimiter(',')
      ->required();
  AddCredentials(app, options.plan.credentials);
  app.add_option("--target", options.target, "Which of the endpoints to use")
      ->check(CLI::IsMember({"all", "leader", "followers"}));
  app.add_option("--conns", options.plan.connections, "Number of connections")
      ->check(CLI::Range(1, 100'000));
  app.add_option("--streams", options.plan.streams, "Concurrent requests on each connection")
      ->check(CLI::Range(1, 10'000));
  app.add_option("--rate", options.plan.rate, "Requests per second (open loop); 0: closed loop");
  app.add_flag("--poisson", options.plan.poisson, "Open loop with exponentially distributed gaps");
  app.add_option("--duration", options.plan.duration, "Seconds, including the warm-up");
  app.add_option("--warmup", options.plan.warmup, "Seconds at the beginning that are not measured");
  app.add_option("--total", options.plan.total, "Number of requests, instead of a duration");
  app.add_option("--seed", options.plan.seed, "Seed of random keys, values and gaps");
  app.add_option("--pids", options.pids, "Server processes to measure")->delimiter(',');
  app.add_option("--key-space", options.key_space, "Number of different keys");
  app.add_option("--key-bytes", options.key_bytes, "Size of a key")->check(CLI::Range(2, 4096));
  app.add_option("--value-bytes", options.value_bytes, "Size of a value");
  app.add_flag("--sequential", options.sequential,
               "Use keys and lease ids in order instead of at random");
  WatchPlan& watch = options.plan.watch;
  app.add_option("--watchers", watch.watchers, "Watchers of single keys, open during the load")
      ->check(CLI::Range(0, 1'000'000));
  app.add_option("--watch-streams", watch.streams, "Number of Watch RPCs for them")
      ->check(CLI::Range(1, 10'000));
  app.add_option("--watch-conns", watch.connections, "Number of connections for these RPCs")
      ->check(CLI::Range(1, 10'000));
  app.add_option("--watched", options.watched,
                 "Watch single written keys, other keys, or all with prev_kv")
      ->check(CLI::IsMember({"written", "others", "all"}));
}

// Call after the command's other options have been added.
void AddNative(CLI::App& app, Options& options) {
  CLI::Option* native = app.add_flag("--native", options.native, "Use kvd.v1.KV, not the etcd API");
  for (const char* name : {"--leased", "--count-only", "--keys-only", "--whole-range",
                           "--from-random-key", "--limit"}) {
    if (CLI::Option* etcd_only = app.get_option_no_throw(name)) native->excludes(etcd_only);
  }
  if (app.get_name() == "range") return;
  app.add_option("--sessions", options.sessions,
                 "Open this many sessions first, and use them in turn to give each put an identity")
      ->needs(native);
}

void AddCounter(CLI::App& parent, CounterPlan& plan) {
  CLI::App& app = *parent.add_subcommand("counter", "Clients that retry increments through faults");
  app.add_option("--endpoints", plan.endpoints, "host:port of the members, comma-separated")
      ->delimiter(',')
      ->required();
  app.add_option("--key", plan.key, "The key to increment, which must not exist yet");
  app.add_option("--clients", plan.clients, "Number of clients")->check(CLI::Range(1, 10'000));
  app.add_flag("!--no-identities", plan.identities, "Send increments without a WriteId");
  app.add_option("--values", plan.values_file, "File for the returned values")->required();
  app.callback([&plan] { RunCounter(plan); });
}

void AddKubernetes(CLI::App& parent, KubernetesPlan& plan) {
  CLI::App& app = *parent.add_subcommand("kubernetes", "The load of Kubernetes' API servers");
  app.add_option("phase", plan.phase, "What to do")
      ->check(CLI::IsMember({"fill", "updates", "list", "nodes"}))
      ->required();
  app.add_option("--endpoints", plan.endpoints, "host:port of the members, comma-separated")
      ->delimiter(',')
      ->required();
  AddCredentials(app, plan.credentials);
  CLI::Option* pids =
      app.add_option("--pids", plan.pids, "Their processes, in the same order")->delimiter(',');
  app.add_option("--objects", plan.objects, "Real objects, as for kvctl import; may be gzipped")
      ->check(CLI::ExistingFile);
  app.add_option("--pod-bytes", plan.pod_bytes, "Shorten pods to this mean size")
      ->check(CLI::Range(100, 1'000'000));
  app.add_option("--nodes", plan.nodes, "Number of nodes; default: as many as the store has");
  app.add_option("--rate", plan.rate, "updates: per second; 0: as fast as possible");
  app.add_option("--in-flight", plan.in_flight, "updates: concurrent writes with --rate=0");
  app.add_flag("--pods-only", plan.pods_only, "updates: write only pods");
  app.add_flag("!--no-watch", plan.watch, "Do not watch");
  app.add_option("--duration", plan.duration, "Least number of seconds after the warm-up");
  app.add_option("--warmup", plan.warmup, "Seconds at the beginning that are not measured");
  app.add_option("--compact-every", plan.compact_every, "Seconds between compactions");
  app.add_option("--give-up", plan.give_up, "End the load if a write waits this many seconds");
  app.add_flag("--kill-leader", plan.kill_leader,
               "Then kill the leader and continue for 2 s after the failover")
      ->needs(pids);
  app.callback([&plan] { RunKubernetes(plan); });
}

int Main(int argc, char** argv) {
  CLI::App app("Puts load on an etcd v3 API server and measures it");
  app.require_subcommand(1);
  Options options;
  int result = 0;
  for (const char* name :
       {"put", "range", "txn", "mixed", "lease-grant", "lease-keepalive", "snapshot", "repeat"}) {
    CLI::App* command = app.add_subcommand(name);
    AddOptions(*command, options);
    if (std::string_view(name) == "range" || std::string_view(name) == "mixed") {
      command->add_flag("--serializable", options.serializable,
                        "Read from the member's local state");
      command->add_flag("--count-only", options.count_only);
      command->add_flag("--keys-only", options.keys_only);
      command->add_flag("--whole-range", options.whole_range, "Read all keys instead of one");
      command->add_flag("--from-random-key", options.from_random_key, "Read from a random key on");
      command->add_option("--limit", options.limit, "Maximum number of keys in a response");
    }
    if (std::string_view(name) == "put") {
      command->add_flag("--leased", options.leased,
                        "Attach keys to leases made by lease-grant --sequential");
    }
    if (std::string_view(name) == "lease-grant") {
      command->add_option("--ttl", options.ttl, "TTL of the leases in seconds");
    }
    if (std::string_view(name) == "mixed") {
      command->add_option("--reads", options.reads, "Share of reads")->check(CLI::Range(0.0, 1.0));
    }
    if (std::string_view(name) == "repeat") {
      command->add_option("path", options.path, "/package.Service/Method")->required();
      command->add_option("request", options.request_file, "A file with the encoded request")
          ->check(CLI::ExistingFile)
          ->required();
    }
    for (const std::string_view has_native : {"put", "range", "mixed"}) {
      if (has_native == name) AddNative(*command, options);
    }
    command->callback([&options, &result, name] {
      if (options.plan.duration == 0 && options.plan.total == 0) {
        throw CLI::ValidationError("either --duration or --total is required");
      }
      result = Measure(name, options);
    });
  }
  KubernetesPlan kubernetes;
  AddKubernetes(app, kubernetes);
  CounterPlan counter;
  AddCounter(app, counter);
  CLI11_PARSE(app, argc, argv);
  return result;
}

}  // namespace
}  // namespace kv::bench

int main(int argc, char** argv) {
  try {
    return kv::bench::Main(argc, argv);
  } catch (const std::exception& error) {
    std::fprintf(stderr, "kvbench: %s\n", error.what());
    return 1;
  }
}
