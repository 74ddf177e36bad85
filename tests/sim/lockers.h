// Clients that compete for one lock and one election, and the check of their mutual exclusion.
//
// Each client gets a lease, waits until it holds the lock or leads, and releases it after a while.
// It may also give up waiting, ask another member with the same lease, or leave the release to the
// end of its lease. A leader proclaims values meanwhile.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "tests/sim/client.h"

namespace v3electionpb {
class LeaderKey;
}

namespace kv::sim {

inline constexpr char kElectionName[] = "election";

class Lockers {
 public:
  Lockers(Cluster* cluster, History* history)
      : cluster_(cluster), history_(history), scheduler_(cluster->scheduler()) {}
  void Start(uint64_t clients);
  void Stop() { stopped_ = true; }

  // Checks that each holder had the oldest key of its name, and kept it. Returns the first
  // violation, or nothing.
  std::optional<std::string> Check(const Model& model) const;

 private:
  // A moment at which a client relied on holding the lock or on leading.
  struct Hold {
    std::string key;
    int64_t first = 0;  // The key must have been the oldest at a revision from `first` to `last`.
    int64_t last = 0;
  };

  struct Candidate {
    int64_t lease = 0;
    bool campaigns = false;  // For the election, not for the lock.
    Time safe_until = 0;     // The lease cannot have ended by then.
  };

  void Think();
  void Acquire(Candidate candidate);
  void RetryOrGiveUp(Candidate candidate);
  // Holds `key` for a while, records that it must still be the oldest, and calls `then`.
  void Keep(Candidate candidate, std::string key, std::function<void()> then);
  void Lead(const v3electionpb::LeaderKey& leader, uint64_t proclamations);
  // Sends the request to any member after a while, and then calls `then`, whatever the response.
  void SendLater(std::string path, std::string request, std::function<void()> then);

  Cluster* const cluster_;
  History* const history_;
  Scheduler& scheduler_;
  bool stopped_ = false;
  int64_t last_lease_ = 1'000'000;  // Above those of the workload.
  std::vector<Hold> holds_;
};

}  // namespace kv::sim
