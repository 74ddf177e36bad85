#include "base/byte_size.h"

#include <algorithm>
#include <limits>

#include "absl/numeric/int128.h"
#include "base/text.h"

namespace kv {
namespace {

// A lowercase m or g is refused, because programs disagree about what it means.
std::optional<uint64_t> BytesPerUnit(std::string_view unit) {
  if (unit.empty()) return 1;
  const bool binary = unit.substr(1) == "i";
  if (unit.size() > 1 && !binary) return std::nullopt;
  uint64_t bytes = 1;
  for (const char letter : {'K', 'M', 'G', 'T'}) {
    bytes *= binary ? 1024 : 1000;
    if (unit[0] == letter || unit[0] == 'k') return bytes;
  }
  return std::nullopt;
}

}  // namespace

std::optional<int64_t> ParseBytes(std::string_view text) {
  if (text.ends_with('B')) text.remove_suffix(1);
  const std::string_view number = text.substr(0, text.find_first_not_of("0123456789."));
  const size_t point = std::min(number.find('.'), number.size());
  const std::optional<uint64_t> whole = ParseNumber<uint64_t>(number.substr(0, point));
  const std::optional<uint64_t> unit = BytesPerUnit(Trim(text.substr(number.size())));
  if (!whole || !unit) return std::nullopt;
  absl::uint128 bytes = absl::uint128(*whole) * *unit;
  if (point < number.size()) {
    const std::string_view digits = number.substr(point + 1);
    const std::optional<uint64_t> fraction = ParseNumber<uint64_t>(digits);
    if (!fraction || *unit == 1 || digits.size() > std::numeric_limits<uint64_t>::digits10) {
      return std::nullopt;
    }
    absl::uint128 scale = 1;
    for (size_t i = 0; i < digits.size(); ++i) scale *= 10;
    bytes += (absl::uint128(*fraction) * *unit + scale - 1) / scale;
  }
  if (bytes > std::numeric_limits<int64_t>::max()) return std::nullopt;
  return static_cast<int64_t>(bytes);
}

}  // namespace kv
