#include "server/api/services/kv/name_search.h"

#include <algorithm>
#include <cstring>

#include "absl/strings/ascii.h"
#include "base/status.h"

namespace kv::api {

absl::StatusOr<kvd::v1::SearchResponse> SearchNames(const View& view, std::vector<KeyRange> ranges,
                                                    const kvd::v1::SearchRequest& request) {
  constexpr int kMatchesMax = 100;
  constexpr size_t kMatchBytesMax = size_t{256} << 10;
  // The work is counted in bytes of keys, plus a fixed amount for each step or seek of a cursor.
  constexpr size_t kWorkMax = size_t{16} << 20, kStepWork = 128, kSeekWork = 2048;
  kvd::v1::SearchResponse page;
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
    kvd::v1::SearchResponse::Match& match = *page.add_matches();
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

}  // namespace kv::api
