// Proposal IDs let a member recognize its own forwarded commands when they appear in the log.
//
// An ID consists of 64 random bits per process and a sequence number. It doesn't depend on stored
// state, which a copied or restored disk would duplicate. The ID is encoded as Command.proposal_id
// at the very start of the command, where client bytes never appear, so clients can't forge one.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/bytes.h"

namespace kv {

class ProposalIds {
 public:
  // The protobuf tag of Command.proposal_id (field 8), followed by its length of 16 bytes.
  static constexpr std::string_view kField = "\x42\x10";
  static constexpr size_t kBytes = kField.size() + 16;

  explicit ProposalIds(uint64_t random) { PutU64(prefix_, random); }

  std::string WithId(uint64_t number, std::string_view command) const {
    std::string joined;
    joined.reserve(kBytes + command.size());
    PutU64(joined.append(prefix_), number);
    joined.append(command);
    return joined;
  }
  // Returns nullopt unless the command starts with an ID from this process.
  std::optional<uint64_t> NumberOf(std::string_view command) const {
    if (command.size() < kBytes || !command.starts_with(prefix_)) return std::nullopt;
    return ByteReader(command.substr(prefix_.size())).U64();
  }

 private:
  std::string prefix_{kField};
};

}  // namespace kv
