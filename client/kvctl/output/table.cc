#include "client/kvctl/output/table.h"

#include <fmt/format.h>
#include <utf8proc.h>

#include <algorithm>
#include <functional>

#include "absl/strings/ascii.h"
#include "base/text.h"

namespace kv::kvctl {
namespace {

// Returns the indexes, in descending order, of the columns to drop so that the table fits in `room`
// characters. `gap` is the padding per column.
std::vector<size_t> SurplusColumns(const Row& head, const std::vector<Row>& rows, const Fit& fit,
                                   size_t gap, size_t room) {
  std::vector<size_t> surplus;
  if (fit.width == 0) return surplus;
  const auto width_of = [&](size_t column) {
    size_t width = Width(head[column]);
    for (const Row& row : rows) width = std::max(width, Width(row[column]));
    return width + gap;
  };
  size_t used = 0;
  for (size_t column = 0; column < head.size(); ++column) {
    if (std::ranges::count(fit.dispensable, head[column]) == 0) used += width_of(column);
  }
  for (const std::string& title : fit.dispensable) {
    const auto column = static_cast<size_t>(std::ranges::find(head, title) - head.begin());
    if (column == head.size()) continue;
    if (used + width_of(column) <= room) {
      used += width_of(column);
    } else {
      surplus.push_back(column);
    }
  }
  std::ranges::sort(surplus, std::greater());
  return surplus;
}

// If the table has a width limit, removes the "errors" column and returns the errors as lines to
// print below the table. Each is labeled with its row's name, or else with the row's first cell.
std::string TakeErrors(Row& head, std::vector<Row>& rows, const Fit& fit) {
  const auto column = std::ranges::find(head, "errors") - head.begin();
  if (fit.width == 0 || column == std::ssize(head)) return "";
  const auto label = static_cast<size_t>(std::ranges::find(head, "name") - head.begin());
  head.erase(head.begin() + column);
  std::string lines;
  for (Row& row : rows) {
    const auto cell = row.begin() + column;
    const bool labeled = label < row.size() && row[label] != "-";
    if (!cell->empty()) lines += fmt::format("{}: {}\n", row[labeled ? label : 0], *cell);
    row.erase(cell);
  }
  return lines;
}

// Removes `columns` from the table, and returns a footnote that says how many were removed.
std::string RemoveColumns(const std::vector<size_t>& columns, Row& head, std::vector<Row>& rows) {
  for (const size_t column : columns) {
    head.erase(head.begin() + static_cast<ptrdiff_t>(column));
    for (Row& row : rows) row.erase(row.begin() + static_cast<ptrdiff_t>(column));
  }
  if (columns.empty()) return "";
  return fmt::format("({} hidden; use -w json to see all)\n",
                     columns.size() == 1 ? "1 column" : fmt::format("{} columns", columns.size()));
}

}  // namespace

size_t Width(std::string_view text) {
  size_t width = 0;
  while (!text.empty()) {
    Rune rune = FirstRune(text);
    text.remove_prefix(rune.bytes);
    const int columns = rune.valid ? utf8proc_charwidth(static_cast<int32_t>(rune.point)) : 1;
    width += static_cast<size_t>(columns);
  }
  return width;
}

std::string Table(Row head, std::vector<Row> rows, const Fit& fit) {
  const std::string errors = TakeErrors(head, rows, fit);
  const std::string note =
      RemoveColumns(SurplusColumns(head, rows, fit, /*gap=*/3, fit.width - 1), head, rows);
  Row titles;
  for (const std::string& name : head) {
    std::ranges::replace(titles.emplace_back(absl::AsciiStrToUpper(name)), '_', ' ');
  }
  auto trimmed = [](std::string_view cell) {
    while (cell.starts_with(' ')) cell.remove_prefix(1);
    while (cell.ends_with(' ')) cell.remove_suffix(1);
    return cell;
  };
  std::vector<size_t> widths;
  for (const std::string& title : titles) widths.push_back(Width(title));
  for (const Row& row : rows) {
    for (size_t i = 0; i < widths.size(); ++i) {
      widths[i] = std::max(widths[i], Width(trimmed(row[i])));
    }
  }
  auto rule = [&](std::string_view left, std::string_view middle, std::string_view right) {
    std::string line(left);
    for (size_t i = 0; i < widths.size(); ++i) {
      if (i > 0) line += middle;
      for (size_t n = 0; n < widths[i] + 2; ++n) line += "─";
    }
    return line + std::string(right) + "\n";
  };
  std::string out = rule("┌", "┬", "┐");
  for (size_t i = 0; i < titles.size(); ++i) {
    size_t space = widths[i] - Width(titles[i]);
    out +=
        "│ " + std::string(space / 2, ' ') + titles[i] + std::string(space - space / 2, ' ') + " ";
  }
  out += "│\n";
  if (!rows.empty()) out += rule("├", "┼", "┤");
  for (const Row& row : rows) {
    for (size_t i = 0; i < widths.size(); ++i) {
      std::string_view cell = trimmed(row[i]);
      out += "│ " + std::string(widths[i] - Width(cell), ' ') + std::string(cell) + " ";
    }
    out += "│\n";
  }
  return out + rule("└", "┴", "┘") + note + errors;
}

std::string Columns(Row head, std::vector<Row> rows, size_t left, const Fit& fit) {
  const std::string errors = TakeErrors(head, rows, fit);
  const std::vector<size_t> surplus = SurplusColumns(head, rows, fit, /*gap=*/2, fit.width + 2);
  left -=
      static_cast<size_t>(std::ranges::count_if(surplus, [left](size_t i) { return i < left; }));
  const std::string note = RemoveColumns(surplus, head, rows);
  std::vector<size_t> widths(head.size());
  for (std::string& title : head) absl::AsciiStrToUpper(&title);
  rows.insert(rows.begin(), head);
  for (const Row& row : rows) {
    for (size_t i = 0; i < row.size(); ++i) widths[i] = std::max(widths[i], Width(row[i]));
  }
  std::string out;
  for (const Row& row : rows) {
    std::string text;
    for (size_t i = 0; i < row.size(); ++i) {
      const std::string& cell = row[i];
      const std::string space(widths[i] - Width(cell), ' ');
      const bool to_left = i < left || i + 1 == row.size();
      text += (i == 0 ? "" : "  ") + (to_left ? cell + space : space + cell);
    }
    text.erase(text.find_last_not_of(' ') + 1);
    out += text + "\n";
  }
  return out + note + errors;
}

}  // namespace kv::kvctl
