// Formats text tables.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

using Row = std::vector<std::string>;

// Describes how to fit a table to the terminal by dropping columns, which are identified by their
// titles. A footnote says how many were dropped. A column titled "errors" is moved below the table,
// because errors are long but too important to drop.
struct Fit {
  size_t width = 0;      // The width of the terminal, or 0 for no limit.
  Row dispensable = {};  // The columns that may be dropped, the most important one first.
};

// A table with borders, as etcdctl prints it: centered titles in capitals, cells aligned right.
std::string Table(Row head, std::vector<Row> rows, const Fit& fit = {});
// Formats a table without borders. `left` is the number of leading columns that are left-aligned.
// The last column is left-aligned too, and all others are right-aligned.
std::string Columns(Row head, std::vector<Row> rows, size_t left, const Fit& fit = {});
// Returns the display width of `text`, in terminal columns.
size_t Width(std::string_view text);

}  // namespace kv::kvctl
