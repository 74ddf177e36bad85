// A cluster of BareMembers and its network, for the raft scripts and the tests of the rules.
// Nothing is delivered, written or applied unless the test requests it.
//
// After every input the core's invariants are checked and its output is taken. All outputs and
// messages are traced as text.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "tests/unit/raft/bare_member.h"

namespace kv::raft {

struct BareBootstrap {
  std::vector<MemberId> voters{};
  std::vector<MemberId> learners{};
  Term term = 1;
  std::vector<Term> log{};  // Terms of the entries behind the base, 1@1.
};

class BareCluster {
 public:
  explicit BareCluster(const Options& options = {}) : options_(options) {}

  // Creates and starts members with the state in `founding`.
  void Found(const BareBootstrap& bootstrap_record);
  // Creates (again) and starts one founding member with a different disk.
  void Place(MemberId id, const BareBootstrap& bootstrap_record, HardState hard_state);
  // Creates a member with an empty disk.
  void PlaceBlank(MemberId id);

  BareMember& operator[](MemberId id) { return members_.at(id); }
  Core& core(MemberId id) { return members_.at(id).core(); }
  bool Has(MemberId id) const { return members_.contains(id); }
  std::vector<MemberId> Ids() const;
  bool IsRunning(MemberId id) const { return Has(id) && members_.at(id).running(); }

  // Inputs. Each one traces the output and puts its messages on the network.
  void Tick(MemberId id, int times = 1);
  void Campaign(MemberId id);  // Ticks until it asks for pre-votes or leads.
  ProposeResult Propose(MemberId id, std::vector<std::string> commands);
  ChangeResult Change(MemberId id, const MemberChange& change);
  TransferRefusal Transfer(MemberId id, MemberId to);
  void Read(MemberId id, ReadId read);
  void Step(Envelope envelope);
  void Unreachable(MemberId id, MemberId peer);
  bool FinishWrite(MemberId id);    // False: there is none.
  bool FinishInstall(MemberId id);  // The same.
  bool Apply(MemberId id);          // The same.
  void Flush(MemberId id);
  void OfferSnapshot(MemberId from, MemberId to);  // On the network as any message.
  void FailSnapshot(MemberId from, MemberId to);
  void Crash(MemberId id);
  void Restart(MemberId id);

  // The network. `kind` as KindOf names it, or "*"; 0 is any member.
  struct Filter {
    MemberId from = 0;
    MemberId to = 0;
    std::string kind = "*";
    bool Takes(const Envelope& envelope) const;
  };
  const std::vector<Envelope>& network() const { return network_; }
  size_t CountOnNetwork(const Filter& filter) const;
  bool Deliver(const Filter& filter);       // The oldest matching message. False: there is none.
  size_t DeliverAll(const Filter& filter);  // All present ones, but not those that they cause.
  bool Drop(const Filter& filter);
  size_t DropAll(const Filter& filter);
  bool Copy(const Filter& filter);  // Duplicates a message. The copy is the newest.
  void Cut(MemberId from, MemberId to) { cuts_.insert({from, to}); }
  void Isolate(MemberId id);
  void Heal() { cuts_.clear(); }
  bool IsCut(MemberId from, MemberId to) const { return cuts_.contains({from, to}); }
  // Delivers, writes, adopts and applies among `ids` (empty: all members) until all are idle.
  void Settle(std::vector<MemberId> ids = {});
  // While held, Settle and the inputs finish no writes of `id`, and its machine applies nothing.
  void HoldWrites(MemberId id) { held_writes_.insert(id); }
  void ReleaseWrites(MemberId id) { held_writes_.erase(id); }
  void HoldMachine(MemberId id) { held_machines_.insert(id); }
  void ReleaseMachine(MemberId id) { held_machines_.erase(id); }

  // The others' election timeouts pass, `id` campaigns, all settles. Drops messages in flight
  // first.
  void Elect(MemberId id);

  // All outputs of a member so far, also before restarts.
  struct Record {
    std::vector<ReadGrant> reads{};
    std::vector<ReadId> dropped_reads{};
    std::vector<MemberId> need_snapshot{};
    std::vector<SnapshotOffer> refused_snapshots{};
    std::vector<EntryPtr> committed{};
    std::vector<CoreStatus> statuses{};
    std::vector<Envelope> sent{};
  };
  const Record& record(MemberId id) { return records_[id]; }
  void ForgetRecords() { records_.clear(); }

  std::string TakeTrace();

 private:
  void Collect(MemberId id);
  void Send(const Envelope& envelope);
  void Trace(MemberId id, const std::string& line);

  Options options_;
  std::map<MemberId, BareMember> members_;
  std::map<MemberId, uint64_t> lives_;
  std::vector<Envelope> network_;
  std::set<std::pair<MemberId, MemberId>> cuts_;
  std::set<MemberId> held_writes_;
  std::set<MemberId> held_machines_;
  std::map<MemberId, Record> records_;
  std::string trace_;
};

// "pre-vote-request", "append", "append-reply", …
std::string_view KindOf(const Message& message);

}  // namespace kv::raft
