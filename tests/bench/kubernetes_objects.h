// The keys and values of a Kubernetes cluster of any size, made from a few samples.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace kv::bench {

enum Kind : uint8_t { kLease, kPod, kNode, kEvent };
constexpr std::array<Kind, 4> kKinds = {kLease, kPod, kNode, kEvent};
constexpr uint64_t kPodsPerNode = 10;

// The range of all keys of a kind.
std::string PrefixOf(Kind kind);
std::string RangeEndOf(Kind kind);

// The order of keys is not that of their numbers, except for groups of ten, like a deployment's
// pods.
std::string ObjectKey(Kind kind, uint64_t number);
uint64_t NumberOfKey(std::string_view key);

class Objects {
 public:
  // Reads samples from `file`, and generates them for kinds that it lacks. If `pod_bytes` is not 0,
  // cuts out the middle of each pod to reach this mean size.
  Objects(const std::string& file, size_t pod_bytes);

  // Returns a sample with other names, uids, addresses and ports for each `number`, and other times
  // and container ids for each `stamp`. Otherwise values would compress too well. Its last bytes
  // are the stamp. The result is not a valid object, but a store does not parse it.
  std::string Value(Kind kind, uint64_t number, uint64_t stamp) const;
  static uint64_t StampOf(std::string_view value);

  bool real() const { return real_; }

 private:
  // A part of a sample that is replaced with random characters.
  struct Span {
    size_t at;
    size_t size;
    std::string_view alphabet;  // Empty: the bytes of a varint.
    bool per_version;
    uint64_t seed;  // Equal for equal texts, because an object repeats its name and uids.
  };
  struct Sample {
    std::string bytes;
    std::vector<Span> spans = {};
  };

  void Read(const std::string& file);
  static std::vector<Span> FindSpans(std::string_view bytes);

  std::array<std::vector<Sample>, kKinds.size()> samples_;
  bool real_ = true;
};

}  // namespace kv::bench
