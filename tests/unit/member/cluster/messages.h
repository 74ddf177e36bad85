// Builds the founding records that tests need.
#pragma once

#include <string>
#include <vector>

#include "server/member/cluster/identity.h"

namespace kv::cluster {

inline Founder MakeFounder(const std::string& name, const std::string& uuid, MemberId id,
                           const std::vector<std::string>& peer_urls,
                           const std::vector<std::string>& client_urls = {}) {
  Founder founder;
  founder.set_name(name);
  founder.set_node_uuid(uuid);
  founder.set_member_id(id);
  founder.mutable_peer_urls()->Assign(peer_urls.begin(), peer_urls.end());
  founder.mutable_client_urls()->Assign(client_urls.begin(), client_urls.end());
  return founder;
}

inline FoundingRecord MakeFoundingRecord(uint64_t cluster_id, uint64_t attempt,
                                         const std::string& token_hash,
                                         const std::vector<Founder>& founders = {}) {
  FoundingRecord record;
  record.set_cluster_id(cluster_id);
  record.set_attempt(attempt);
  record.set_token_hash(token_hash);
  record.mutable_founders()->Assign(founders.begin(), founders.end());
  return record;
}

}  // namespace kv::cluster
