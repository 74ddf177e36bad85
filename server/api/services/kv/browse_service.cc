#include "server/api/services/kv/browse_service.h"

#include <fmt/format.h>

#include <algorithm>
#include <cstring>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "base/status.h"
#include "proto/value_text.h"
#include "server/api/services/common/in_process_client.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/kv/lease_commands.h"
#include "server/kv/range.h"
#include "server/kv/ttl_leases.h"
#include "server/net/http/client_memory.h"
#include "storage/disk/disk_error.h"
#include "storage/mvcc/key_search.h"
#include "storage/mvcc/quotas.h"

namespace kv::api {
namespace {

using namespace kvd::v1;  // NOLINT(google-build-using-namespace): most of its names are used.

// The limits of a response; see browse.proto.
constexpr int kChildrenMax = 100;
constexpr size_t kChildrenBytesMax = size_t{256} << 10;
constexpr int kLeasesOrLocksMax = 50;
constexpr int kShownKeysMax = 10;
constexpr size_t kShownBytesMax = 1024;
constexpr size_t kSalvagedBytesMax = size_t{1} << 20;
// The limits of the work for one request.
constexpr size_t kScannedLeasesMax = 10'000;
constexpr int64_t kScannedKeysMax = 100'000;
constexpr int64_t kKeysOfLeaseMax = 1000;
constexpr int64_t kCandidatesMax = 10'000;
constexpr absl::Duration kTimeLeftTimeout = absl::Seconds(1);

// An unbounded range has an empty `end`, so std::max picks the end of the other range.
KeyRange Intersection(const KeyRange& a, const KeyRange& b) {
  return {std::max(a.first, b.first),
          a.unbounded() || b.unbounded() ? std::max(a.end, b.end) : std::min(a.end, b.end)};
}

// Searches the names of existing or deleted keys in `ranges`, which are sorted and do not overlap,
// and returns one page. There is no index, so a page also ends after a fixed amount of work.
absl::StatusOr<SearchResponse> SearchNames(const View& view, std::vector<KeyRange> ranges,
                                           const SearchRequest& request) {
  constexpr int kMatchesMax = 100;
  constexpr size_t kMatchBytesMax = size_t{256} << 10;
  // The work is counted in bytes of keys, plus a fixed amount for each step or seek of a cursor.
  constexpr size_t kWorkMax = size_t{16} << 20, kStepWork = 128, kSeekWork = 2048;
  SearchResponse page;
  page.set_revision(view.revision());
  const std::string text = absl::AsciiStrToLower(request.text());
  size_t work = 0;
  // Checks one key for a match. Returns false if the page is full, in which case the next page
  // starts at `key`.
  const auto visit = [&](std::string_view key, Revision revision) -> absl::StatusOr<bool> {
    if (work >= kWorkMax) {
      page.set_next(std::string(key));
      return false;
    }
    work += key.size() + (request.deleted() ? kSeekWork : kStepWork);
    const std::string name = absl::AsciiStrToLower(std::string(key));
    // Unlike find(), memmem runs in linear time even on adversarial input.
    if (memmem(name.data(), name.size(), text.data(), text.size()) == nullptr) return true;
    if (request.deleted()) {
      KeyIterator live = view.NewIterator(KeyRange::FromRequest(key, {}), Direction::kAscending);
      // Skip the key if its deletion is compacted, or if the key exists.
      if (revision <= view.applied_state().compacted || live.Next()) return true;
      RETURN_IF_ERROR(live.status());
    }
    SearchResponse::Match& match = *page.add_matches();
    match.set_key(std::string(key));
    match.set_mod_revision(revision);
    // If the page is full, use up the work limit, so that the next key ends the page.
    if (page.matches_size() == kMatchesMax || page.ByteSizeLong() > kMatchBytesMax) work = kWorkMax;
    return true;
  };
  for (KeyRange& range : ranges) {
    if (!page.next().empty()) break;
    range.first = std::max(range.first, request.from());
    if (request.deleted()) {
      // For a deleted key, the newest milestone (storage/README.md) is its deletion.
      RETURN_IF_ERROR(view.VisitMilestones(
          range, [&visit](const MilestoneId& last) { return visit(last.key, last.revision); }));
      continue;
    }
    KeyIterator keys = view.NewIterator(range, Direction::kAscending);
    while (page.next().empty() && keys.Next())
      RETURN_IF_ERROR(visit(keys.key(), keys.record().mod).status());
    RETURN_IF_ERROR(keys.status());
  }
  return page;
}

// Serves one request on a ReadScheduler thread.
class Browser {
 public:
  Browser(const KvStore& store, const Principal& principal, const ShouldContinue& should_continue)
      : store_(store),
        principal_(principal),
        should_continue_(should_continue),
        view_(store_.Latest().WithCancel(should_continue)),
        permissions_(store_.PermissionsWithLeases(principal)) {}

  absl::StatusOr<ChildrenResponse> Read(const ChildrenRequest& request) const {
    RETURN_IF_ERROR(permissions_.CheckAuthenticated());
    ChildrenResponse response;
    response.set_revision(view_.revision());
    const std::vector<KeyRange> readable = permissions_.Readable(RangeOfPrefix(request.prefix()));
    for (const KeyRange& range : readable) {
      if (!response.next().empty()) break;
      RETURN_IF_ERROR(AddChildren(request.prefix().size(),
                                  Intersection(range, {request.from(), ""}), response));
    }
    // Check the permissions again, because the directory sizes come from data that is newer than
    // `view_`, and access might have been revoked since.
    const Permissions permissions(store_.users(), principal_);
    const std::string smallest_key(1, '\0');
    for (const KeyRange& range : readable) {
      RETURN_IF_ERROR(permissions.CheckRead(range));
      if (response.readable_size() == kChildrenMax) continue;
      ChildrenResponse::Range& wire = *response.add_readable();
      // The API writes an unbounded side of a range as "\0" instead of "".
      wire.set_key(std::max(range.first, smallest_key));
      wire.set_range_end(std::max(range.end, smallest_key));
    }
    return response;
  }

  absl::StatusOr<SearchResponse> Read(const SearchRequest& request) const {
    RETURN_IF_ERROR(permissions_.CheckAuthenticated());
    return SearchNames(view_, permissions_.Readable(RangeOfPrefix(request.prefix())), request);
  }

  absl::StatusOr<ValueResponse> Read(const ValueRequest& request) const {
    RETURN_IF_ERROR(permissions_.CheckKeys(Permissions::Access::kRead, request.key(), {}));
    ASSIGN_OR_RETURN(const View view, ViewAt(request.revision()));
    ASSIGN_OR_RETURN(KeyRecordPtr record, view.Get(request.key()));
    ValueResponse response;
    // Reads the value from just before the key's deletion, unless that is compacted. It always
    // returns false, which ends VisitMilestones.
    const auto read_deleted = [&](const MilestoneId& deletion) -> absl::StatusOr<bool> {
      if (deletion.revision <= view.applied_state().compacted) return false;
      response.set_delete_revision(deletion.revision);
      ASSIGN_OR_RETURN(record, view.AtRevision(deletion.revision - 1).Get(request.key()));
      return false;
    };
    if (record == nullptr && request.or_deleted())
      RETURN_IF_ERROR(view.VisitMilestones(KeyRange::FromRequest(request.key(), {}), read_deleted));
    if (record == nullptr) return NotFound("key not found at revision {}", view.revision());
    DecodedValue decoded = DecodeValue(record->value);
    response.set_value(record->value);
    response.set_create_revision(record->create);
    response.set_mod_revision(record->mod);
    response.set_version(record->version);
    response.set_lease(record->lease);
    // Report the lease's owner only for the current version, because an old version's lease might
    // have expired and another user might have reused its ID.
    if (view.revision() == view_.revision() && response.delete_revision() == 0)
      response.set_lease_owner(LeaseOf(*record).owner);
    response.set_format(decoded.format);
    response.set_decoded(std::move(decoded.text));
    return response;
  }

  // The page cursor is always the ID of a lease that the user may see, no matter how many hidden
  // leases must be skipped to find one. Any other cursor would leak a hidden ID to a user who
  // probes with many requests.
  absl::StatusOr<LeasesResponse> Read(const LeasesRequest& request) const {
    constexpr size_t kLeasesPerCopy = 1000;  // Small, because copying leases blocks writes.
    RETURN_IF_ERROR(permissions_.CheckAuthenticated());
    LeasesResponse response;
    for (int64_t from = request.has_from() ? request.from() : INT64_MIN;;) {
      const std::vector<Lease> leases = store_.mvcc()->Leases(from, kLeasesPerCopy);
      for (const Lease& lease : leases) {
        if (!should_continue_()) return CanceledError();
        RETURN_IF_ERROR(AddIfVisible(lease, response));
        if (response.leases_size() <= kLeasesOrLocksMax) continue;
        response.mutable_leases()->RemoveLast();
        response.set_next(lease.id);
        return response;
      }
      if (leases.size() < kLeasesPerCopy || leases.back().id == INT64_MAX) return response;
      from = leases.back().id + 1;
    }
  }

  absl::StatusOr<LeaseOwnersResponse> Read(const LeaseOwnersRequest& request) const {
    RETURN_IF_ERROR(permissions_.CheckRoot());
    LeaseOwnersResponse response;
    for (const auto& [name, leases] : store_.mvcc()->LeaseOwners()) {
      if (!request.owner().empty() && name != request.owner()) continue;
      LeaseOwnersResponse::Owner& owner = *response.add_owners();
      owner.set_name(name);
      owner.set_leases(leases);
    }
    if (request.owner().empty() || response.owners().empty()) return response;
    std::vector<Lease> page = store_.mvcc()->Leases(request.has_from() ? request.from() : INT64_MIN,
                                                    kScannedLeasesMax + 1);
    if (page.size() > kScannedLeasesMax) {
      response.set_next(page.back().id);
      page.pop_back();
    }
    for (const Lease& lease : page) {
      if (lease.owner == request.owner() && !lease.ended()) response.add_ids(lease.id);
    }
    return response;
  }

  // Returns the oldest kScannedLeasesMax leases as (Lease::granted, ID) pairs. They are selected by
  // age, because with a cutoff by ID, users could discover a hidden ID by granting leases and
  // observing which of them are listed. The leases that implement key TTLs are skipped, because
  // they have many keys and never hold a lock.
  std::vector<std::pair<uint64_t, int64_t>> OldestLeases() const {
    std::vector<std::pair<uint64_t, int64_t>> oldest;
    for (int64_t from = INT64_MIN;;) {
      const std::vector<Lease> page = store_.mvcc()->Leases(from, kScannedLeasesMax);
      for (const Lease& lease : page) {
        if (!IsTtlLease(lease)) oldest.emplace_back(lease.granted, lease.id);
      }
      std::ranges::sort(oldest);
      oldest.resize(std::min(oldest.size(), kScannedLeasesMax));
      if (page.size() < kScannedLeasesMax || page.back().id == INT64_MAX) return oldest;
      from = page.back().id + 1;
    }
  }

  // Finds locks by scanning the keys of leases, because a lock's keys are named NAME/HEX_LEASE_ID.
  // Returns the first kLeasesOrLocksMax names that the user may read.
  absl::StatusOr<LocksResponse> Read(const LocksRequest&) const {
    RETURN_IF_ERROR(permissions_.CheckAuthenticated());
    LocksResponse response;
    response.set_incomplete(CountClientLeases(*store_.mvcc()) > kScannedLeasesMax);
    std::set<std::string> names;
    int64_t scanned = 0;
    for (const auto& [granted, id] : OldestLeases()) {
      const std::string suffix = fmt::format("/{:x}", id);
      ASSIGN_OR_RETURN(const int64_t keys, VisitKeys(id, [&](std::string_view key) {
                         if (!key.ends_with(suffix)) return;
                         if (key.size() > kShownBytesMax) return response.set_incomplete(true);
                         std::string name(key.substr(0, key.size() - suffix.size()));
                         if (permissions_.CheckRead(RangeOfPrefix(PrefixOf(name))).ok())
                           names.insert(std::move(name));
                         if (names.size() <= kLeasesOrLocksMax) return;
                         names.erase(std::prev(names.end()));
                         response.set_incomplete(true);
                       }));
      scanned += keys;
      if (keys == kKeysOfLeaseMax || scanned >= kScannedKeysMax) response.set_incomplete(true);
      if (scanned >= kScannedKeysMax) break;
    }
    for (const std::string& name : names) RETURN_IF_ERROR(AddLock(name, response));
    return response;
  }

  // Reads what is still readable in a range with corrupt files, and reports what is not.
  absl::StatusOr<SalvageResponse> Read(const SalvageRequest& request) const {
    RETURN_IF_ERROR(
        permissions_.CheckKeys(Permissions::Access::kRead, request.key(), request.range_end()));
    ASSIGN_OR_RETURN(const View view, ViewAt(request.revision()));
    const KeyRange range = KeyRange::FromRequest(request.key(), request.range_end());
    ASSIGN_OR_RETURN(KeySearch found, view.SearchKeys(range));
    SalvageResponse response;
    response.set_revision(view.revision());
    size_t bytes = 0;
    for (const std::string& key : found.keys) {
      // When the page is full, end its range before this key.
      if (bytes >= kSalvagedBytesMax) found.range = Intersection(found.range, {"", key});
      if (!found.range.Contains(key)) break;
      const absl::StatusOr<KeyRecordPtr> record = view.Get(key);
      if (!record.ok()) {
        if (!IsDiskError(record.status())) return record.status();
        response.add_unreadable_keys(key);
        // Failed reads are slow, so each one uses up 1% of the page.
        bytes += kSalvagedBytesMax / 100;
      } else if (*record != nullptr) {
        FillKeyValue(key, ViewOf(**record), *response.add_kvs());
        bytes += (*record)->value.size();
      }
    }
    std::ranges::sort(found.gaps, {}, &KeyRange::first);
    for (const KeyRange& gap : found.gaps) {
      if (!found.range.Contains(gap.first)) break;
      SalvageResponse::Gap& wire = *response.add_gaps();
      wire.set_first(gap.first);
      wire.set_end(Intersection(gap, found.range).end);
    }
    if (found.range != range) response.set_next(found.range.end);
    return response;
  }

 private:
  absl::StatusOr<View> ViewAt(Revision revision) const {
    if (revision <= 0) return view_;
    if (revision > view_.revision()) return FutureRevisionError();
    if (revision < view_.applied_state().compacted) return CompactedError();
    return view_.AtRevision(revision);
  }

  // Adds the direct children in `range`. Seeks past each subdirectory instead of scanning it.
  absl::Status AddChildren(size_t prefix_bytes, KeyRange range, ChildrenResponse& response) const {
    auto& children = *response.mutable_children();
    while (!range.empty()) {
      if (!should_continue_()) return CanceledError();
      KeyIterator iterator = view_.NewIterator(range, Direction::kAscending);
      if (!iterator.Next()) return iterator.status();
      const size_t slash = iterator.key().find('/', prefix_bytes);
      const bool directory = slash != std::string_view::npos;
      const std::string key(directory ? iterator.key().substr(0, slash + 1) : iterator.key());
      // Add the child only once, although several readable ranges may lie in its directory.
      if (children.empty() || children.rbegin()->key() != key) {
        if (children.size() == kChildrenMax || response.ByteSizeLong() > kChildrenBytesMax) {
          response.set_next(key);
          break;
        }
        children.Add()->set_key(key);
      }
      Footprint size{.keys = 1, .bytes = key.size() + iterator.record().value_bytes()};
      if (directory) {
        ASSIGN_OR_RETURN(size, store_.mvcc()->Measure(Intersection(range, RangeOfPrefix(key))));
      }
      ChildrenResponse::Child& child = *children.rbegin();
      child.set_directory(directory);
      child.set_keys(child.keys() + size.keys);
      child.set_bytes(child.bytes() + size.bytes);
      child.set_estimated(child.estimated() || size.estimated);
      range.first = directory ? EndOfPrefix(key) : key + '\0';
    }
    return absl::OkStatus();
  }

  // Scans up to kKeysOfLeaseMax keys of the lease, and calls `visit` for those that the user may
  // read. Returns the number of keys scanned.
  template <typename Visit>
  absl::StatusOr<int64_t> VisitKeys(int64_t lease, Visit visit) const {
    int64_t keys = 0;
    const absl::Status status = view_.VisitAttached(lease, [&](std::string_view key) {
      if (permissions_.CheckKeys(Permissions::Access::kRead, key, {}).ok()) visit(key);
      return ++keys < kKeysOfLeaseMax ? absl::OkStatus() : absl::AbortedError("enough");
    });
    if (keys < kKeysOfLeaseMax) RETURN_IF_ERROR(status);
    return keys;
  }

  absl::Status AddIfVisible(const Lease& lease, LeasesResponse& response) const {
    if (lease.ended() || IsNewerThanView(lease)) return absl::OkStatus();
    const bool own = permissions_.unlimited() || lease.owner == principal_.user;
    if (!own && !permissions_.CheckLease(Permissions::Access::kRead, lease.id).ok())
      return absl::OkStatus();
    LeaseInfo info = Describe(lease);
    const auto add = [&info](std::string_view key) {
      info.set_key_count(info.key_count() + 1);
      if (info.keys_size() < kShownKeysMax)
        info.add_keys(std::string(key.substr(0, kShownBytesMax)));
    };
    RETURN_IF_ERROR(VisitKeys(lease.id, add).status());
    // Hide other users' empty leases, because anyone who knows the ID of such a lease can revoke
    // it.
    if (info.key_count() > 0 || own) *response.add_leases() = std::move(info);
    return absl::OkStatus();
  }

  // Adds the lock `name` with its candidates, oldest first. The first one holds the lock.
  absl::Status AddLock(const std::string& name, LocksResponse& response) const {
    const KeyRange range = RangeOfPrefix(PrefixOf(name));
    if (store_.mvcc()->CountAtLeast(range) > kCandidatesMax) {
      response.set_incomplete(true);
      return absl::OkStatus();
    }
    LocksResponse::Lock& lock = *response.add_locks();
    lock.set_name(name);
    std::multimap<Revision, std::string> oldest;
    KeyIterator iterator = view_.NewIterator(range, Direction::kAscending);
    while (iterator.Next()) {
      lock.set_candidate_count(lock.candidate_count() + 1);
      oldest.emplace(iterator.record().create, iterator.key());
      if (oldest.size() > kShownKeysMax) oldest.erase(std::prev(oldest.end()));
    }
    for (const auto& [created, key] : oldest) {
      ASSIGN_OR_RETURN(const KeyRecordPtr record, view_.Get(key));
      LocksResponse::Candidate& candidate = *lock.add_candidates();
      candidate.set_key(key.substr(0, kShownBytesMax));
      candidate.set_value(record->value.substr(0, kShownBytesMax));
      candidate.set_create_revision(created);
      *candidate.mutable_lease() = Describe(LeaseOf(*record));
    }
    return iterator.status();
  }

  // If so, any keys that the view has for the lease's ID belong to an earlier lease.
  bool IsNewerThanView(const Lease& lease) const {
    return IsGrantedAfter(lease, view_.applied_state().applied.index);
  }

  // Returns a lease with only its ID if it has ended since the view was taken.
  Lease LeaseOf(const KeyRecord& record) const {
    const std::optional<Lease> lease = store_.mvcc()->FindLease(record.lease);
    return lease && !IsNewerThanView(*lease) ? *lease : Lease{.id = record.lease};
  }

  static LeaseInfo Describe(const Lease& lease) {
    LeaseInfo info;
    info.set_id(lease.id);
    info.set_ttl_seconds(lease.ttl);
    info.set_owner(lease.owner);
    return info;
  }

  const KvStore& store_;
  const Principal& principal_;
  const ShouldContinue& should_continue_;
  const View view_;
  const Permissions permissions_;  // Read after `view_`, so that no revocation is missed.
};

std::vector<LeaseInfo*> LeasesIn(LeasesResponse& response) {
  return {response.mutable_leases()->pointer_begin(), response.mutable_leases()->pointer_end()};
}

std::vector<LeaseInfo*> LeasesIn(LocksResponse& response) {
  std::vector<LeaseInfo*> leases;
  for (LocksResponse::Lock& lock : *response.mutable_locks()) {
    for (auto& candidate : *lock.mutable_candidates()) leases.push_back(candidate.mutable_lease());
  }
  return leases;
}

}  // namespace

template <typename Request, typename Response>
Task<Response> BrowseService::Read(const Call& call, Request request) {
  const auto read = [&](const ShouldContinue& should_continue) -> absl::StatusOr<Response> {
    return Browser(parts_.store, call.principal, should_continue).Read(request);
  };
  co_return co_await RunRead(parts_.reads, ReadScheduler::Long(call), read);
}

// Like Read, but then asks the leader for each lease's remaining TTL, in several calls if needed.
template <typename Request, typename Response>
Task<Response> BrowseService::ReadWithTtls(const Call& call, Request request) {
  const Index as_of = parts_.store.applied().index;
  absl::StatusOr<Response> response = co_await Read<Request, Response>(call, std::move(request));
  if (!response.ok()) co_return response;
  const HeldMemory held(call.memory, response->SpaceUsedLong());
  const std::vector<LeaseInfo*> leases = LeasesIn(*response);
  const absl::Duration deadline = parts_.runtime.Uptime() + kTimeLeftTimeout;
  for (size_t filled = 0; filled < leases.size();) {
    const absl::Duration timeout = deadline - parts_.runtime.Uptime();
    if (timeout <= absl::ZeroDuration()) break;
    std::vector<int64_t> ids;
    for (size_t i = filled; i < leases.size(); ++i) ids.push_back(leases[i]->id());
    const LeaseResult remaining = co_await Await<LeaseResult>([&](auto done) {
      parts_.leases.TimeLeft(std::move(ids), as_of, timeout, std::move(done));
    });
    for (const auto& seconds : remaining.seconds) {
      LeaseInfo* lease = leases[filled++];
      if (seconds) lease->set_seconds_left(*seconds);
    }
    if (remaining.error != ReplicaError::kNone) break;
  }
  co_return response;
}

void BrowseService::AddTo(RpcService& rpcs) {
  rpcs.AddUnary("Browse/Children", this, &BrowseService::Read<ChildrenRequest, ChildrenResponse>);
  rpcs.AddUnary("Browse/Search", this, &BrowseService::Read<SearchRequest, SearchResponse>);
  rpcs.AddUnary("Browse/Value", this, &BrowseService::Read<ValueRequest, ValueResponse>);
  rpcs.AddUnary("Browse/Leases", this, &BrowseService::ReadWithTtls<LeasesRequest, LeasesResponse>);
  rpcs.AddUnary("Browse/LeaseOwners", this,
                &BrowseService::Read<LeaseOwnersRequest, LeaseOwnersResponse>);
  rpcs.AddUnary("Browse/Locks", this, &BrowseService::ReadWithTtls<LocksRequest, LocksResponse>);
  rpcs.AddUnary("Browse/Salvage", this, &BrowseService::Read<SalvageRequest, SalvageResponse>);
}

}  // namespace kv::api
