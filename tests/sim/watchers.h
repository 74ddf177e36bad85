// Clients that watch ranges of keys, and the check that each received exactly the events of its
// range.
//
// A client has one stream at a time, to one member, with a few watchers on it. It
// reads fast or slowly, creates and cancels watchers, and asks for progress notifications. When it
// moves to another member, its watchers continue after the last revision that they received, as
// clients of etcd do. Events in transit are lost when a process dies or a stream is closed.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "tests/sim/cluster.h"
#include "tests/sim/history.h"

namespace kv::sim {

struct WatchersOptions {
  uint64_t clients = 0;
  uint64_t keys = 8;  // The same as in WorkloadOptions.
  Delay between{.least = 20 * kMillisecond, .spread = 1500 * kMillisecond};
  // A slow client stops reading for so long, after every few responses.
  Delay slow{.least = 100 * kMillisecond, .spread = 2 * kSecond};
  bool native = false;  // Every other client uses kvd.v1.KV, with one watcher at a time.
};

class Watchers {
 public:
  Watchers(Cluster* cluster, const WatchersOptions& options);
  void Start();
  // Call when the faults have stopped: all clients read fast and stay with a member that is
  // up to date.
  void Calm() { calm_ = true; }

  // Whether every open watcher has received its last event among `events`.
  bool AreCurrent(const std::vector<Event>& events) const;
  // Compares what each watcher received with the history. Returns the first difference, or nothing.
  // `compactions`: the revisions of all compactions.
  std::optional<std::string> Check(const std::vector<Event>& events,
                                   const std::vector<int64_t>& compactions) const;
  uint64_t heard() const { return heard_; }  // Number of events received.

 private:
  struct Heard {
    enum class What : uint8_t { kBegins, kEvent, kProgress, kCompacted, kTooOld };
    What what = What::kBegins;
    int64_t revision = 0;
    Event event{};
  };
  // One watcher, which may live longer than the stream that it is on.
  struct Watcher {
    std::string key;
    std::string end;
    int64_t next = 0;  // The first revision not yet received. 0: start with the next event.
    bool previous = false;
    bool puts = true;
    bool deletions = true;
    bool reports = false;
    bool open = true;
    std::vector<Heard> heard{};
    bool native = false;
    std::vector<Row> contents{};    // The initial contents of a native watch,
    int64_t contents_revision = 0;  // and their revision once they are complete.
    bool Wants(const Event& event) const;
  };
  struct Client {
    std::deque<Watcher> watchers;
    std::shared_ptr<SimCall> stream;
    Host* host = nullptr;  // Of the stream.
    std::map<int64_t, Watcher*> by_id;
    std::deque<Watcher*> ordered;  // Created, but not yet confirmed by the member.
    bool slow = false;
    bool native = false;
  };

  void Think(size_t client);
  void Act(size_t client);
  void Connect(Client& client);
  void ConnectNative(Client& client);
  void ReceiveNative(Client& client, const kvd::v1::WatchResponse& response);
  void MaybeStopReading(Client& client);
  static bool HasRightContents(const Watcher& watcher, const std::vector<Event>& events);
  void Disconnect(Client& client);
  void AddWatcher(Client& client);
  void Order(Client& client, Watcher& watcher);
  void Receive(Client& client, const etcdserverpb::WatchResponse& response);
  void Hear(Client& client, Watcher& watcher, const etcdserverpb::WatchResponse& response);
  std::optional<std::string> Check(const Watcher& watcher, const std::vector<Event>& events,
                                   const std::vector<int64_t>& compactions) const;

  Cluster* const cluster_;
  Scheduler& scheduler_;
  const WatchersOptions options_;
  std::deque<Client> clients_;
  int64_t seen_ = 1;
  uint64_t heard_ = 0;
  bool calm_ = false;
};

}  // namespace kv::sim
