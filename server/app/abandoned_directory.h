// Marks a data directory that a running member leaves for another one, typically because a volume
// was mounted over it. The mark keeps a later start without the volume from serving the stale data.
//
// The mark is an empty file in member/, so it stays with the data that it describes. All functions
// block on the disk.
#pragma once

#include <string>

namespace kv {

std::string AbandonedMarkPath(const std::string& data_dir);
// Checks the directory that `data_dir` refers to now, which need not be the pinned one.
bool IsMarkedAbandoned(const std::string& data_dir);

// Marks the pinned directory if another one has taken its place. Does nothing if it was only moved
// or unmounted, because it then still has the member's latest data. The process must exit or
// restart afterwards.
void MarkAbandonedIfReplaced(const std::string& data_dir);

}  // namespace kv
