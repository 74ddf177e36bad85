// Tables of text.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

using Row = std::vector<std::string>;

// Makes a table narrower by leaving columns out. A last line then says so. Columns are named by
// their titles. The cells of the column "errors" become lines below the table, because they are
// long and important.
struct Fit {
  size_t width = 0;      // The width of the terminal, or 0 for no limit.
  Row dispensable = {};  // The columns that may be dropped, the most important one first.
};

// A table with borders, as etcdctl prints it: centred titles in capitals, cells aligned right.
std::string Table(Row head, std::vector<Row> rows, const Fit& fit = {});
// A table without borders. The first `left` columns and the last one are aligned left, the others
// right.
std::string Columns(Row head, std::vector<Row> rows, size_t left, const Fit& fit = {});
// How many columns the text takes on a terminal.
size_t Width(std::string_view text);

}  // namespace kv::kvctl
