// Implements v3electionpb.Election. The client at the head of the election's queue (lock_queue.h)
// is the leader, and its key holds the proclaimed value. Thread-safe.
#pragma once

#include "proto/etcd/election.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/lock/lock_queue.h"

namespace kv::api {

class ElectionService {
 public:
  explicit ElectionService(const LockParts& parts) : parts_(parts) {}

  void Campaign(const Call& call, v3electionpb::CampaignRequest request,
                Writer<v3electionpb::CampaignResponse>* writer);
  Task<v3electionpb::ProclaimResponse> Proclaim(const Call& call,
                                                v3electionpb::ProclaimRequest request);
  Task<v3electionpb::LeaderResponse> Leader(const Call& call, v3electionpb::LeaderRequest request);
  void Observe(const Call& call, v3electionpb::LeaderRequest request,
               Writer<v3electionpb::LeaderResponse>* writer);
  Task<v3electionpb::ResignResponse> Resign(const Call& call, v3electionpb::ResignRequest request);

 private:
  class Observer;

  const LockParts& parts_;
};

}  // namespace kv::api
