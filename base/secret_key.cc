#include "base/secret_key.h"

#include <openssl/rand.h>

#include <algorithm>
#include <set>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_split.h"
#include "base/check.h"
#include "base/sha256.h"
#include "base/status.h"
#include "base/text.h"
#include "base/text_file.h"

namespace kv {
namespace {

constexpr size_t kKeyBytes = 32;
constexpr size_t kIdDigits = 16;

std::string Derive(std::string_view purpose, std::string_view key) {
  Sha256 sum;
  sum.Append(purpose);
  sum.Append(key);
  return sum.Finish();
}

// Returns false for repeated patterns, counters and text. Fewer than 1 in 10^13 random keys fail
// this test.
bool LooksRandom(std::string_view key) {
  std::set<char> byte_differences;
  for (size_t i = 1; i < key.size(); ++i) {
    byte_differences.insert(static_cast<char>(key[i] - key[i - 1]));
  }
  return byte_differences.size() >= kKeyBytes / 2 && !std::ranges::all_of(key, absl::ascii_isprint);
}

absl::StatusOr<SecretKey> ParseKey(const SecretKind& kind, absl::string_view line, size_t number) {
  const auto reject = [&](std::string_view why) {
    return InvalidArgument("key {} {}; generate a key with \"{}\"", number, why, kind.command);
  };
  std::string key;
  const bool hexadecimal = std::ranges::all_of(line, absl::ascii_isxdigit);
  if (hexadecimal) {
    // Decode by hand, because no overload of absl::HexStringToBytes compiles without a warning on
    // both Debian 12 and Debian 13.
    for (size_t i = 0; i + 1 < line.size(); i += 2) {
      key += static_cast<char>(ParseNumber<uint8_t>({line.data() + i, 2}, 16).value_or(0));
    }
  } else if (!absl::Base64Unescape(line, &key)) {
    return reject("is neither base64 nor hexadecimal");
  }
  if (key.size() < kKeyBytes) {
    return reject(fmt::format("is too short ({} bytes, minimum {})", key.size(), kKeyBytes));
  }
  // Reject base64 without upper-case letters, because it is probably a passphrase.
  const bool looks_like_passphrase =
      !hexadecimal && std::ranges::none_of(line, absl::ascii_isupper);
  if (looks_like_passphrase || !LooksRandom(key)) return reject("is not random");
  return SecretKey{
      .id = HexOf(Derive(fmt::format("kvd {} key id:", kind.name), key)).substr(0, kIdDigits),
      .bytes = Derive(fmt::format("kvd {} key:", kind.name), key)};
}

}  // namespace

std::string NewSecretKey() {
  std::string key(kKeyBytes, '\0');
  KV_CHECK(RAND_priv_bytes(reinterpret_cast<unsigned char*>(key.data()), kKeyBytes) == 1,
           "OpenSSL cannot generate random bytes");
  return absl::BytesToHexString(key) + "\n";
}

absl::StatusOr<std::vector<SecretKey>> ParseSecret(const SecretKind& kind, std::string_view text) {
  RETURN_IF_ERROR(CheckTextStart(text));
  text = WithoutByteOrderMark(text);
  std::vector<SecretKey> keys;
  for (const absl::string_view line :
       absl::StrSplit(absl::string_view(text.data(), text.size()), '\n', absl::SkipWhitespace())) {
    ASSIGN_OR_RETURN(SecretKey key,
                     ParseKey(kind, absl::StripAsciiWhitespace(line), keys.size() + 1));
    keys.push_back(std::move(key));
  }
  if (!keys.empty() && keys.size() <= kind.keys_max) return keys;
  return InvalidArgument(
      "found {} keys, expected 1 to {} (one per line); generate a key with \"{}\"", keys.size(),
      kind.keys_max, kind.command);
}

}  // namespace kv
