// The load that Kubernetes puts on its store, with one API server for each member. The phases:
//
//   fill     Grows the store to `nodes` nodes, each with a lease object and ten pods.
//   list     Reads all pods at one revision, in pages of 500.
//   updates  Writes 70 % lease objects, 27 % pods and 3 % nodes.
//   nodes    Each node renews its lease object every 10 s. For every 130 nodes there is one pod
//   write
//            and one event per second. Lasts at least for three compactions and one list.
//
// A write is a transaction that compares the key's revision. One in 100 has a stale revision at
// first, and is repeated. Each API server watches each kind with prev_kv. Write latency and watch
// delay both start when the write was due. The watchers must get exactly the acknowledged writes,
// so no other client may write these keys.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "tests/bench/grpc_load.h"

namespace kv::bench {

// `kvbench kubernetes --help` explains the fields. Times are in seconds.
struct KubernetesPlan {
  std::string phase;
  std::vector<std::string> endpoints;
  Credentials credentials;
  std::vector<int> pids;
  std::string objects;
  size_t pod_bytes = 0;
  uint64_t nodes = 0;
  double rate = 0;
  size_t in_flight = 300;
  bool pods_only = false;
  bool watch = true;
  double duration = 9;
  double warmup = 1;
  double compact_every = 0;  // 0: never, or a third of the duration in the phase "nodes".
  double give_up = 30;
  bool kill_leader = false;
};

// Runs one phase and prints its figures as JSON. If a check fails, exits with status 1.
void RunKubernetes(const KubernetesPlan& plan);

}  // namespace kv::bench
