// Tables of text.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

using Row = std::vector<std::string>;
// A table with borders, as etcdctl prints it: centred titles in capitals, cells aligned right.
std::string Table(const Row& head, const std::vector<Row>& rows);
// A table without borders. The first `left` columns and the last one are aligned left, the others
// right.
std::string Columns(const Row& head, const std::vector<Row>& rows, size_t left);
// How many columns the text takes on a terminal.
size_t Width(std::string_view text);

}  // namespace kv::kvctl
