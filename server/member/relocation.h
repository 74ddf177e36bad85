// Pure functions that decide which peer addresses a member must stop dialing after it has moved.
//
// A cluster started from copied disks has the original's IDs and addresses. Nothing on disk
// distinguishes a move from a copy, so the settings decide: if they give new addresses to this
// member and at least one other, the member stops dialing every recorded address that they don't
// list. These "replaced" addresses isolate a copy from the original cluster in both directions. No
// address is replaced if a member moves alone or its peer list is merely out of date.
#pragma once

#include <string>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "server/member/context.h"

namespace kv {

// Returns the configured peers. In a StatefulSet, these are the pods among `members`.
std::vector<cluster::ListedMember> ListedPeers(const MemberOptions& config,
                                               const std::vector<cluster::ListedMember>& members);

// Updates Identity::listed_urls and replaced_urls at startup. `own_urls` are this member's current
// peer URLs; `members` and `ancestors` come from its data directory. An address stays replaced
// until it is configured again, or until the cluster assigns it to a member
// (RecordPublisher::ReuseAddresses).
void UpdateReplacedUrls(const MemberOptions& config, const std::vector<std::string>& own_urls,
                        const raft::Members& members, const cluster::Ancestors& ancestors,
                        cluster::Identity& identity);

}  // namespace kv
