// Builds the founding records that tests need.
#pragma once

#include <string>
#include <vector>

#include "server/member/cluster/identity.h"

namespace kv::cluster {

inline InitialMember MakeInitialMember(const std::string& name, const std::string& uuid,
                                       MemberId id, const std::vector<std::string>& peer_urls,
                                       const std::vector<std::string>& client_urls = {}) {
  InitialMember initial_member;
  initial_member.set_name(name);
  initial_member.set_node_uuid(uuid);
  initial_member.set_member_id(id);
  initial_member.mutable_peer_urls()->Assign(peer_urls.begin(), peer_urls.end());
  initial_member.mutable_client_urls()->Assign(client_urls.begin(), client_urls.end());
  return initial_member;
}

inline BootstrapRecord MakeBootstrapRecord(uint64_t cluster_id, uint64_t attempt,
                                           const std::string& token_hash,
                                           const std::vector<InitialMember>& initial_members = {}) {
  BootstrapRecord record;
  record.set_cluster_id(cluster_id);
  record.set_attempt(attempt);
  record.set_token_hash(token_hash);
  record.mutable_initial_members()->Assign(initial_members.begin(), initial_members.end());
  return record;
}

}  // namespace kv::cluster
