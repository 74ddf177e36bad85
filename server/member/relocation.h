// Decides which peer addresses a member must not dial after it has moved. Pure.
//
// Copies of a cluster's disks have the IDs of the originals, and their logs have the originals'
// addresses. Nothing on a disk tells a move from a copy, so the settings decide: if they give new
// addresses both to this member and to another one, they replace every recorded address that they
// don't list. A copy then neither takes a verdict from the originals nor sends them anything. A
// member that moves alone, or whose list is merely out of date, replaces nothing.
#pragma once

#include <string>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "server/member/context.h"

namespace kv {

// The members that the settings list. In a StatefulSet, these are the pods among `members`.
std::vector<cluster::ListedMember> ListedPeers(const MemberOptions& config,
                                               const std::vector<cluster::ListedMember>& members);

// Updates Identity::listed_urls and replaced_urls for a start at `own_urls`, on a disk that records
// `members` and `ancestors`. An address stays replaced until the settings list it again, or until
// the cluster gives it to a member anew (Membership::ReuseAddresses).
void UpdateReplacedUrls(const MemberOptions& config, const std::vector<std::string>& own_urls,
                        const raft::Members& members, const cluster::Ancestors& ancestors,
                        cluster::Identity& identity);

}  // namespace kv
