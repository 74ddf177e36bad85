// Implements Browse.Search, a substring search over the names of existing or deleted keys.
#pragma once

#include <vector>

#include "absl/status/statusor.h"
#include "proto/kvd/v1/browse.pb.h"
#include "storage/mvcc/mvcc.h"

namespace kv::api {

// Returns one page of the matches in `ranges`, which are sorted and do not overlap. There is no
// index, so a page also ends after a fixed amount of work. Fails if a read of `view` fails.
absl::StatusOr<kvd::v1::SearchResponse> SearchNames(const View& view, std::vector<KeyRange> ranges,
                                                    const kvd::v1::SearchRequest& request);

}  // namespace kv::api
