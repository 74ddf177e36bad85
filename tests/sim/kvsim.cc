// kvsim runs simulated clusters with random faults, one for each seed, and checks them.
//
//   kvsim --seed N           one run; prints its timeline if it fails
//   kvsim --seeds A..B       many runs (inclusive) on all cores; exits with 1 if any fails
//   kvsim --shrink --seed N  searches for a smaller run that still fails, and prints its flags
//   kvsim --pods ...         runs of pods that discover each other (pods_run.h)
//   kvsim --backups ...      runs with a continuous backup (backups.h)
//   kvsim --repair ...       runs with damaged disks (repair_run.h)
//   kvsim --recovery ...     runs with disasters and an operator (recovery_run.h)
//   kvsim --sick ...         runs with one sick member, which check latency (sick_run.h)
//   kvsim --calm --seeds ... the fixed load without faults for measuring speed
//
// The last line is `seed N ok digest H` or `seed N FAILED ...` (with --seeds, a summary).
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <fstream>
#include <map>
#include <string>
#include <thread>
#include <vector>

#include "base/check.h"
#include "base/coverage.h"
#include "tests/sim/pods_run.h"
#include "tests/sim/recovery_run.h"
#include "tests/sim/repair_run.h"
#include "tests/sim/run.h"
#include "tests/sim/sick_run.h"

namespace kv::sim {
namespace {

constexpr int kFailed = 3;

struct Settings {
  Shrink shrink;
  bool timeline = false;  // Record the timeline and print it if the run fails.
  bool always = false;    // Print it in any case.
  bool wire = false;      // Include every envelope.
  bool calm = false;
  bool pods = false;
  bool backups = false;
  bool recovery = false;
  bool repair = false;
  bool sick = false;
  bool marks = false;  // Count how often the runs reach each COVER.
};

// The run for measuring speed: 5 members, 100 operations per virtual second, no faults.
Swarm CalmSwarm(uint64_t seed) {
  Swarm swarm;
  swarm.cluster.seed = seed;
  swarm.cluster.voters = 5;
  swarm.cluster.thorough = UINT64_MAX;  // Only the cheap invariants, after every event.
  for (Delay& delay : swarm.cluster.delays) delay.at_once_permille = 1000;
  swarm.cluster.wire.delay.spread = 0;  // All receivers of a broadcast get it at the same time.
  swarm.cluster.raft.max_log_bytes = uint64_t{1} << 20;
  swarm.cluster.flush_log_bytes = size_t{256} << 10;
  swarm.workload.clients = 10;
  swarm.workload.think = {.least = 88 * kMillisecond, .spread = 10 * kMillisecond};
  swarm.workload.serializable_permille = 0;
  swarm.between_faults = {.least = 1'000'000 * kSecond, .spread = 0};
  swarm.faults_for = 600 * kSecond;
  return swarm;
}

Swarm SwarmOf(uint64_t seed, const Settings& settings) {
  const Shrink& shrink = settings.shrink;
  Swarm swarm = settings.calm      ? CalmSwarm(seed)
                : settings.backups ? DrawSwarmWithBackups(seed)
                                   : DrawSwarm(seed);
  if (shrink.voters > 0) swarm.cluster.voters = std::min(swarm.cluster.voters, shrink.voters);
  if (shrink.clients > 0) {
    swarm.workload.clients = std::min(swarm.workload.clients, shrink.clients);
  }
  if (shrink.faults_for > 0) swarm.faults_for = std::min(swarm.faults_for, shrink.faults_for);
  for (size_t fault = 0; fault < kFaults; ++fault) {
    if (shrink.without[fault]) swarm.weights[fault] = 0;
  }
  return swarm;
}

// The command line flags for these limits.
std::string FlagsOf(const Shrink& shrink) {
  std::string flags;
  if (shrink.voters > 0) flags += fmt::format(" --voters {}", shrink.voters);
  if (shrink.clients > 0) flags += fmt::format(" --clients {}", shrink.clients);
  if (shrink.faults_for > 0) flags += fmt::format(" --faults-for {}", shrink.faults_for / kSecond);
  for (size_t fault = 0; fault < kFaults; ++fault) {
    if (!shrink.without[fault]) continue;
    flags += fmt::format(" --without {}", NameOf(static_cast<Fault>(fault)));
  }
  return flags;
}

std::string CommitHere() {
  std::ifstream file(KVD_COMMIT_FILE);
  std::string commit;
  file >> commit;
  return commit.empty() ? "unknown" : commit;
}

template <typename AnyRun>
RunResult RunHere(uint64_t seed, const Settings& settings, std::unique_ptr<AnyRun> run) {
  TheCheckHook() = [seed, &settings, cluster = &run->cluster()](std::string_view failure) {
    if (settings.timeline) std::fputs(cluster->Timeline().c_str(), stdout);
    fmt::print("seed {} FAILED commit {} at {} ms: {}\n", seed, CommitHere(),
               cluster->scheduler().now() / kMillisecond, failure);
    std::fflush(stdout);
    _exit(kFailed);
  };
  const RunResult result = run->Execute();
  if (settings.always) std::fputs(run->cluster().Timeline().c_str(), stdout);
  run.reset();
  TheCheckHook() = nullptr;
  return result;
}

// Executes a run in this process. Ends the process if the run fails.
RunResult RunHere(uint64_t seed, const Settings& settings) {
  if (settings.pods) {
    return RunHere(seed, settings,
                   std::make_unique<PodsRun>(seed, settings.timeline, settings.wire));
  }
  if (settings.repair) {
    return RunHere(seed, settings,
                   std::make_unique<RepairRun>(seed, settings.timeline, settings.wire));
  }
  if (settings.sick) {
    return RunHere(seed, settings,
                   std::make_unique<SickRun>(seed, settings.timeline, settings.wire));
  }
  if (settings.recovery) {
    return RunHere(seed, settings,
                   std::make_unique<RecoveryRun>(seed, settings.timeline, settings.wire));
  }
  Swarm swarm = SwarmOf(seed, settings);
  swarm.cluster.trace = settings.timeline;
  swarm.cluster.trace_wire = settings.wire;
  return RunHere(seed, settings, std::make_unique<Run>(swarm));
}

// Counts how often all workers together hit each mark. It lies in memory that the processes share,
// so it must not allocate.
class SharedMarks {
 public:
  void Hit(std::string_view name) {
    const size_t hash = std::hash<std::string_view>()(name);
    for (size_t i = 0; i < kPlaces; ++i) {
      Place& place = places_[(hash + i) % kPlaces];
      if (!place.taken.test() && !place.taken.test_and_set()) {
        name.copy(place.name, kNameMax - 1);
        place.named.store(true);
      }
      while (!place.named.load()) {
      }
      if (name != place.name) continue;
      place.hits.fetch_add(1, std::memory_order_relaxed);
      return;
    }
  }
  void Print() const {
    std::map<std::string, uint64_t> sorted;
    for (const Place& place : places_) {
      if (place.named.load()) sorted[place.name] = place.hits.load();
    }
    for (const auto& [name, hits] : sorted) fmt::print("mark {} {}\n", name, hits);
  }

 private:
  static constexpr size_t kPlaces = 512;
  static constexpr size_t kNameMax = 80;
  struct Place {
    std::atomic_flag taken;
    std::atomic<bool> named;
    std::atomic<uint64_t> hits;
    char name[kNameMax];
  };
  Place places_[kPlaces];
};

// The state that the workers of --seeds share.
struct Board {
  SharedMarks marks;
  std::atomic<uint64_t> next;
  std::atomic<uint64_t> failed;
  std::atomic<uint64_t> done;
  std::atomic<uint64_t> virtual_ms;
  std::atomic<uint64_t> operations;
  std::atomic<uint64_t> events;
  std::atomic<uint64_t> faults;
  std::atomic<uint64_t> digest;
};

void Work(const std::vector<uint64_t>& seeds, Board& board, const Settings& settings) {
  if (settings.marks) {
    CoverageHook() = [&board](std::string_view name) { board.marks.Hit(name); };
  }
  for (;;) {
    const uint64_t at = board.next.fetch_add(1);
    if (at >= seeds.size()) return;
    const RunResult result = RunHere(seeds[at], settings);
    board.done.fetch_add(1);
    board.virtual_ms.fetch_add(static_cast<uint64_t>(result.virtual_time / kMillisecond));
    board.operations.fetch_add(result.operations);
    board.events.fetch_add(result.events);
    board.faults.fetch_add(result.faults);
    // A sum does not depend on the order, so it does not matter which worker ran which seed.
    board.digest.fetch_add(result.digest * (2 * seeds[at] + 1));
  }
}

// Runs all seeds. A worker process ends at its first failure, and another one takes its place.
int Explore(const std::vector<uint64_t>& seeds, unsigned workers, uint64_t failures_max,
            const Settings& settings) {
  void* shared =
      mmap(nullptr, sizeof(Board), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  KV_CHECK(shared != MAP_FAILED);
  auto* board = new (shared) Board();
  const auto begun = std::chrono::steady_clock::now();
  unsigned running = 0;
  while (running > 0 || board->next < seeds.size()) {
    while (running < workers && board->next < seeds.size() && board->failed < failures_max) {
      std::fflush(nullptr);
      const pid_t child = fork();
      if (child == 0) {
        Work(seeds, *board, settings);
        _exit(0);
      }
      KV_CHECK(child > 0);
      ++running;
    }
    if (running == 0) break;
    int status = 0;
    KV_CHECK(wait(&status) > 0);
    --running;
    if (!WIFEXITED(status) || WEXITSTATUS(status) != 0) {
      board->failed.fetch_add(1);
      if (!WIFEXITED(status) || WEXITSTATUS(status) != kFailed) {
        fmt::print("a worker process died of signal {} at or before seed number {}\n",
                   WIFSIGNALED(status) ? WTERMSIG(status) : 0, board->next.load());
      }
    }
  }
  const double seconds =
      std::chrono::duration<double>(std::chrono::steady_clock::now() - begun).count();
  const double hours = static_cast<double>(board->virtual_ms) / 3'600'000;
  fmt::print(
      "{} seeds, {} failed, {} operations, {} faults, {} events, {:.2f} cluster-hours in "
      "{:.1f} s: {:.2f} a minute; digest {:016x}\n",
      board->done.load(), board->failed.load(), board->operations.load(), board->faults.load(),
      board->events.load(), hours, seconds, hours / (seconds / 60), board->digest.load());
  if (settings.marks) board->marks.Print();
  return board->failed == 0 ? 0 : 1;
}

// Whether a run fails. Executes it in a process of its own, without output.
bool Fails(uint64_t seed, const Settings& settings) {
  std::fflush(nullptr);
  const pid_t child = fork();
  if (child == 0) {
    if (std::freopen("/dev/null", "w", stdout) == nullptr) _exit(kFailed);
    if (std::freopen("/dev/null", "w", stderr) == nullptr) _exit(kFailed);
    RunHere(seed, settings);
    _exit(0);
  }
  int status = 0;
  KV_CHECK(child > 0 && waitpid(child, &status, 0) == child);
  return !WIFEXITED(status) || WEXITSTATUS(status) != 0;
}

Shrink FindSmaller(uint64_t seed, Settings settings) {
  const auto keep_if_it_fails = [&](const std::function<void(Shrink&)>& change) {
    Settings smaller = settings;
    change(smaller.shrink);
    if (Fails(seed, smaller)) settings = smaller;
  };
  const Swarm drawn = DrawSwarm(seed);
  for (size_t fault = 0; fault < kFaults; ++fault) {
    if (drawn.weights[fault] == 0) continue;
    keep_if_it_fails([fault](Shrink& shrink) { shrink.without[fault] = true; });
  }
  for (const int voters : {1, 2, 3, 5}) {
    keep_if_it_fails([voters](Shrink& shrink) {
      if (shrink.voters == 0) shrink.voters = voters;
    });
  }
  for (const uint64_t clients : {uint64_t{1}, uint64_t{2}, uint64_t{4}}) {
    keep_if_it_fails([clients](Shrink& shrink) {
      if (shrink.clients == 0) shrink.clients = clients;
    });
  }
  for (const Time span : {kSecond, 2 * kSecond, 4 * kSecond, 8 * kSecond}) {
    keep_if_it_fails([span](Shrink& shrink) {
      if (shrink.faults_for == 0) shrink.faults_for = span;
    });
  }
  return settings.shrink;
}

// The seeds in the file `list`, or in the range `span` (A..B). Empty: `span` is not a range.
std::vector<uint64_t> SeedsOf(const std::string& list, const std::string& span) {
  std::vector<uint64_t> seeds;
  if (!list.empty()) {
    std::ifstream file(list);
    for (std::string line; std::getline(file, line);) {
      if (!line.empty() && line[0] != '#') seeds.push_back(std::stoull(line));
    }
    return seeds;
  }
  const size_t dots = span.find("..");
  if (dots == std::string::npos) return seeds;
  const uint64_t last = std::stoull(span.substr(dots + 2));
  for (uint64_t each = std::stoull(span.substr(0, dots)); each <= last; ++each) {
    seeds.push_back(each);
  }
  return seeds;
}

int Main(int argc, char** argv) {
  CLI::App app("Runs simulated clusters with random faults, one for each seed, and checks them.");
  std::optional<uint64_t> seed;
  std::string seeds;
  std::string list;
  bool shrink = false;
  unsigned workers = std::max(1U, std::thread::hardware_concurrency());
  uint64_t failures_max = UINT64_MAX;
  Time faults_for_seconds = 0;
  std::vector<std::string> without;
  Settings settings;
  app.add_option("--seed", seed, "Run one seed");
  app.add_option("--seeds", seeds, "Run the seeds A..B, inclusive");
  app.add_option("--list", list, "Run the seeds in a file, one per line");
  app.add_option("--workers", workers, "Number of processes");
  app.add_option("--failures", failures_max, "Stop after this number of failures");
  app.add_option("--voters", settings.shrink.voters, "Limit the number of voters");
  app.add_option("--clients", settings.shrink.clients, "Limit the number of clients");
  app.add_option("--faults-for", faults_for_seconds, "Limit the virtual seconds with faults");
  app.add_option("--without", without, "Disable this kind of fault (may be repeated)");
  app.add_flag("--pods", settings.pods, "Run pods that discover each other");
  app.add_flag("--backups", settings.backups, "Run members with a continuous backup");
  app.add_flag("--repair", settings.repair, "Damage disks, and wait for their repair");
  app.add_flag("--recovery", settings.recovery, "Run disasters, and follow the recovery plan");
  app.add_flag("--sick", settings.sick, "Make one member sick, and check what clients notice");
  app.add_flag("--calm", settings.calm, "Run five members without faults, to measure speed");
  app.add_flag("--marks", settings.marks, "Print how often each mark in the code was reached");
  app.add_flag("--shrink", shrink, "Search for a smaller run that still fails");
  app.add_flag("--trace", settings.always, "Print the timeline even if the run succeeds");
  app.add_flag("--wire", settings.wire, "Include every message in the timeline");
  CLI11_PARSE(app, argc, argv);
  settings.shrink.faults_for = faults_for_seconds * kSecond;
  for (const std::string& name : without) {
    const std::optional<Fault> fault = FaultNamed(name);
    if (!fault) {
      fmt::print("--without: unknown fault {}\n", name);
      return 2;
    }
    settings.shrink.without[static_cast<size_t>(*fault)] = true;
  }

  if (!seeds.empty() || !list.empty()) {
    const std::vector<uint64_t> all = SeedsOf(list, seeds);
    if (all.empty()) {
      fmt::print("no seeds: use --seeds A..B, or --list FILE with one seed per line\n");
      return 2;
    }
    return Explore(all, workers, failures_max, settings);
  }
  if (!seed) {
    fmt::print("kvsim needs --seed N, --seeds A..B or --list FILE\n");
    return 2;
  }
  if (shrink) {
    if (!Fails(*seed, settings)) {
      fmt::print("seed {} does not fail\n", *seed);
      return 2;
    }
    settings.shrink = FindSmaller(*seed, settings);
    fmt::print("fails with: kvsim{} --seed {}{}\n", settings.backups ? " --backups" : "", *seed,
               FlagsOf(settings.shrink));
  }
  settings.timeline = true;
  const RunResult result = RunHere(*seed, settings);
  fmt::print("seed {} ok digest {:016x}\n", *seed, result.digest);
  return 0;
}

}  // namespace
}  // namespace kv::sim

int main(int argc, char** argv) { return kv::sim::Main(argc, argv); }
