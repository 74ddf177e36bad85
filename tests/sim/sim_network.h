// The simulated network between members. It may do everything that server/replica/network.h allows
// a network to do, and nothing more.
//
// A message goes to the process that listened at the address when it was sent, because a connection
// is bound to one process. A message may arrive late, twice, out of order or never, but is never
// altered. Links are cut, clogged and slowed in one direction at a time. Snapshots are copied file
// by file from one disk to the other, and a transfer may break off.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "server/replica/network.h"
#include "tests/sim/scheduler.h"

namespace rocksdb {
class Env;
}

namespace kv::sim {

class SimNetwork;
class SimTransport;

struct WireOptions {
  Delay delay{.least = 200 * kMicrosecond, .spread = kMillisecond};
  uint64_t loss_permille = 0;
  uint64_t repeat_permille = 0;
  bool ordered = false;  // Each link delivers in order, as a single stream does.
  Delay snapshot{.least = 5 * kMillisecond, .spread = 200 * kMillisecond};
  uint64_t snapshot_cut_permille = 0;
  uint64_t lost_answer_permille = 0;  // Responses of calls.
  Time bytes_per_second = 0;          // Of each connection of a SimTransport. 0: no limit.
};

// All links of a cluster.
class Wire {
 public:
  Wire(Scheduler* scheduler, const WireOptions& options)
      : scheduler_(scheduler), options_(options) {}

  // Faults of the link from one URL to another, in that direction only. Heal removes all of them.
  void Cut(const std::string& from, const std::string& to) { LinkOf(from, to).cut = true; }
  void Join(const std::string& from, const std::string& to) { LinkOf(from, to).cut = false; }
  void Clog(const std::string& from, const std::string& to, Time until);
  void Slow(const std::string& from, const std::string& to, Time extra);
  // A firewall in both directions: resets the open connections, and refuses new ones.
  void Reject(const std::string& a, const std::string& b);
  void Heal() { links_.clear(); }
  // Ends all random faults and heals all links. Delays stay random.
  void Calm();

  WireOptions& options() { return options_; }
  uint64_t messages() const { return messages_; }  // Sent so far, of all kinds.

  // Called with every envelope that is sent. True: drop it. May be empty.
  std::function<bool(const raft::Envelope&)> tap;

 private:
  friend class SimNetwork;
  friend class SimTransport;
  struct Link {
    bool cut = false;
    bool rejects = false;  // Only while it is cut.
    Time clogged_until = 0;
    Time extra = 0;
    Time last = 0;  // Arrival of the latest message, if links are ordered.
  };
  struct ByEnds {
    using is_transparent = void;
    bool operator()(const auto& a, const auto& b) const {
      const int order = std::string_view(a.first).compare(b.first);
      return order != 0 ? order < 0 : std::string_view(a.second) < b.second;
    }
  };

  SimNetwork* At(const std::string& url) const;
  SimNetwork* Alive(uint64_t serial) const { return by_serial_[serial]; }
  const std::string& UrlOf(uint64_t serial) const { return urls_[serial - 1]; }
  bool IsCut(const std::string& from, const std::string& to) const;
  bool Rejects(const std::string& from, const std::string& to);
  // The process at `from` has lost its connections to `to`, and tries a new one.
  void Redial(const std::string& from, const std::string& to);
  Link& LinkOf(const std::string& from, const std::string& to) { return links_[{from, to}]; }
  Time Arrival(const std::string& from, const std::string& to);

  Scheduler* const scheduler_;
  WireOptions options_;
  std::map<std::pair<std::string, std::string>, Link, ByEnds> links_;
  std::map<std::string, SimNetwork*> by_url_;
  std::map<std::string, std::weak_ptr<SimTransport*>> transports_;  // By URL.
  std::vector<SimNetwork*> by_serial_ = {nullptr};  // Null: closed. Serials begin at 1.
  std::vector<std::string> urls_;                   // By serial, also of closed ones.
  uint64_t messages_ = 0;
  uint64_t generation_ =
      1;  // Incremented when reachability or a handshake's result may have changed.
};

// The network of one process.
class SimNetwork final : public Network {
 public:
  SimNetwork(Wire* wire, std::string url, rocksdb::Env* env, std::string incoming);
  ~SimNetwork() override;

  void Start(const LocalIdentity& self, Handlers handlers) override;
  void SetPeers(std::vector<PeerAddress> peers) override;
  void SetReplacedUrls(std::vector<std::string> urls) override;
  void Send(std::vector<raft::Envelope> envelopes) override;
  void SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) override;
  void Call(const std::string& address, const std::string& method, std::string request,
            absl::Duration deadline, CallDone done) override;
  void Handle(const std::string& method, Serve serve) override;

  // Call before the process ends: nothing is sent or received any more.
  void Close();
  const std::string& url() const { return url_; }

 private:
  friend class Wire;
  void Send(raft::Envelope&& envelope);
  // The network of member `to`, if it can be reached and both sides accept the handshake; or null.
  SimNetwork* Connect(MemberId to);
  SimNetwork* Find(MemberId to) const;
  bool Accepts(const LocalIdentity& peer) const;
  bool TrustsDiskOf(const SimNetwork& peer) const;
  // Whether this member has an address of `peer` at which it believes it (PeerAddress).
  bool Believes(const SimNetwork& peer) const;
  SimNetwork* Dial(const std::string& url) const;  // Null if nothing may be reached there.
  SimNetwork* AnswersAt(MemberId to) const;
  void Lost(MemberId peer);
  void Carry(const SimNetwork& to, raft::Envelope&& envelope);
  void Deliver(const LocalIdentity& from, uint64_t sender, raft::Envelope&& envelope);
  bool Meet(const LocalIdentity& from, uint64_t sender);
  void ForgetFound();
  bool TakeSnapshot(rocksdb::Env* from, const raft::Envelope& offer, const Snapshot& snapshot);
  void Answered(CallDone done, absl::StatusOr<std::string> answer, Time after);

  Wire* const wire_;
  Scheduler* const scheduler_;
  const std::string url_;
  rocksdb::Env* const env_;
  const std::string incoming_;
  const uint64_t serial_;
  bool open_ = true;
  bool started_ = false;
  std::shared_ptr<const LocalIdentity> self_ = std::make_shared<LocalIdentity>();
  Handlers handlers_;
  std::map<MemberId, PeerAddress> peers_;
  std::vector<std::string> replaced_urls_;
  std::map<MemberId, uint64_t> met_;        // Boot epoch of each peer that was reported as met.
  std::map<MemberId, uint64_t> sessions_;   // Serials of peers that connected to us.
  std::map<MemberId, Time> lost_;           // When each peer was last reported as lost.
  std::map<std::string, uint64_t> epochs_;  // The newest boot epoch seen, by disk uuid.
  std::map<std::string, Serve> serves_;
  uint64_t received_ = 0;
  // Cached results of handshakes, valid while `found_in_` equals the wire's `generation_`.
  uint64_t found_in_ = 0;
  std::vector<std::pair<MemberId, SimNetwork*>> reached_;
  std::vector<uint64_t> met_before_;  // Serials of accepted senders.
};

}  // namespace kv::sim
