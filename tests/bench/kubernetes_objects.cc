#include "tests/bench/kubernetes_objects.h"

#include <absl/strings/ascii.h>
#include <absl/strings/escaping.h>
#include <absl/strings/str_cat.h>
#include <zlib.h>

#include <charconv>
#include <cstring>
#include <nlohmann/json.hpp>

#include "server/raft/random.h"

namespace kv::bench {
namespace {

constexpr std::string_view kDigits = "0123456789";
constexpr std::string_view kHexDigits = "0123456789abcdef";
constexpr std::string_view kNameSuffix = "bcdfghjklmnpqrstvwxz2456789";

uint64_t Scramble(uint64_t number) { return raft::SplitMix64(number).Next(); }

std::string LookAlike(Kind kind, uint64_t seed) {
  constexpr std::array<size_t, kKinds.size()> kBytes = {530, 7000, 2250, 640};
  constexpr std::array kWords = {"name",   "image", "status", "volume", "limits", "memory", "port",
                                 "policy", "ready", "token",  "search", "queue",  "timeout"};
  raft::SplitMix64 random(seed);
  const auto word = [&] { return kWords[random.Next() % kWords.size()]; };
  std::string bytes;
  while (bytes.size() < kBytes[kind]) {
    absl::StrAppend(&bytes, R"({"f:)", word(), R"(":{".":{},"f:)", word(), R"(":{}}} http://)",
                    word(), ".", word(), ".svc/", absl::Hex(random.Next() >> 24));
  }
  return bytes;
}

// The characters that replace `word`. Empty if the word is the same in all objects.
std::string_view AlphabetOf(std::string_view word, char before) {
  const auto only = [word](std::string_view set) {
    return word.find_first_not_of(set) == word.npos;
  };
  if (only(kDigits) && (word.size() >= 4 || before == '.')) return kDigits;
  if (only(kHexDigits) && word.size() >= (before == '-' ? 4U : 8U)) return kHexDigits;
  if (only(kNameSuffix) && word.size() >= 5 && before == '-') return kNameSuffix;
  return word == "node1" ? kDigits : std::string_view();
}

}  // namespace

std::string PrefixOf(Kind kind) {
  constexpr std::array kNames = {"leases", "pods", "minions", "events"};
  return absl::StrCat("/registry/", kNames[kind], "/");
}

std::string RangeEndOf(Kind kind) {
  std::string end = PrefixOf(kind);
  ++end.back();
  return end;
}

std::string ObjectKey(Kind kind, uint64_t number) {
  const uint64_t group = Scramble(number / 10);
  const std::string name = kind == kNode    ? "node-"
                           : kind == kLease ? "kube-node-lease/node-"
                                            : absl::StrCat("team-", group % 100, "/service-");
  return absl::StrCat(PrefixOf(kind), name, absl::Hex(group >> 24), "-", number);
}

uint64_t NumberOfKey(std::string_view key) {
  uint64_t number = 0;
  std::from_chars(key.data() + (key.rfind('-') + 1), key.data() + key.size(), number);
  return number;
}

Objects::Objects(const std::string& file, size_t pod_bytes) {
  Read(file);
  for (Kind kind : kKinds) {
    std::vector<Sample>& samples = samples_[kind];
    if (samples.empty()) {
      real_ = false;
      while (samples.size() < 300) samples.push_back({LookAlike(kind, samples.size())});
    }
    size_t total = 0;
    for (const Sample& sample : samples) total += sample.bytes.size();
    for (auto& [bytes, spans] : samples) {
      const size_t kept = bytes.size() * pod_bytes * samples.size() / total;
      if (kind == kPod && kept > 0 && kept < bytes.size())
        bytes.erase(kept / 2, bytes.size() - kept);
      spans = FindSpans(bytes);
      bytes.append(sizeof(uint64_t), '\0');
    }
  }
}

void Objects::Read(const std::string& file) {
  gzFile lines = gzopen(file.c_str(), "r");
  if (lines == nullptr) return;
  std::vector<char> line(4 << 20);
  while (gzgets(lines, line.data(), static_cast<int>(line.size())) != nullptr) {
    const auto object = nlohmann::json::parse(line.data());
    std::string key;
    std::string value;
    absl::Base64Unescape(object.value("key", ""), &key);
    absl::Base64Unescape(object.value("value", ""), &value);
    for (Kind kind : kKinds) {
      if (key.starts_with(PrefixOf(kind)) && !value.empty()) samples_[kind].push_back({value});
    }
  }
  gzclose(lines);
}

std::vector<Objects::Span> Objects::FindSpans(std::string_view bytes) {
  std::vector<Span> spans;
  const auto add = [&](size_t at, size_t size, std::string_view alphabet, bool per_version) {
    spans.push_back(
        {at, size, alphabet, per_version, std::hash<std::string_view>()(bytes.substr(at, size))});
  };
  for (size_t at = 1, word = 1; at + 7 < bytes.size(); ++at) {
    if (absl::ascii_isalnum(static_cast<unsigned char>(bytes[at]))) continue;
    const size_t size = at - word;
    const std::string_view alphabet = AlphabetOf(bytes.substr(word, size), bytes[word - 1]);
    if (size > 0 && !alphabet.empty()) add(word, size, alphabet, size >= 64);
    word = at + 1;
    // A protobuf time: field 1 with five bytes of seconds, then field 2.
    if (bytes[at] == 0x08 && bytes[at + 5] < 8 && bytes[at + 6] == 0x10) add(at + 1, 3, {}, true);
  }
  return spans;
}

std::string Objects::Value(Kind kind, uint64_t number, uint64_t stamp) const {
  const uint64_t object = Scramble(number);
  const Sample& sample = samples_[kind][object % samples_[kind].size()];
  std::string value = sample.bytes;
  for (const Span& span : sample.spans) {
    raft::SplitMix64 random(span.seed ^ object ^ (span.per_version ? stamp : 0));
    for (size_t i = span.at; i < span.at + span.size; ++i) {
      const uint64_t draw = random.Next() >> 32;
      value[i] = span.alphabet.empty() ? static_cast<char>(draw | 0x80)
                                       : span.alphabet[draw * span.alphabet.size() >> 32];
    }
  }
  std::memcpy(&value[value.size() - sizeof stamp], &stamp, sizeof stamp);
  return value;
}

uint64_t Objects::StampOf(std::string_view value) {
  uint64_t stamp = 0;
  if (value.size() < sizeof stamp) return 0;
  std::memcpy(&stamp, &value[value.size() - sizeof stamp], sizeof stamp);
  return stamp;
}

}  // namespace kv::bench
