// The ids by which a member recognizes, in the log, the commands that it has forwarded.
//
// An id has 64 random bits that each process draws, and a number. It uses nothing from the disk,
// because a copied or restored disk would repeat that. The id is encoded as Command.proposal_id and
// comes first in the command. Bytes from a client never come first, so a client cannot forge it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "storage/disk/files.h"

namespace kv {

class ProposalIds {
 public:
  static constexpr std::string_view kField = "\x42\x10";  // Protobuf's field 8, with 16 bytes.
  static constexpr size_t kBytes = kField.size() + 16;

  explicit ProposalIds(uint64_t random) { PutU64(prefix_, random); }

  std::string WithId(uint64_t number, std::string_view command) const {
    std::string joined;
    joined.reserve(kBytes + command.size());
    PutU64(joined.append(prefix_), number);
    joined.append(command);
    return joined;
  }
  // Returns nothing if the command has no id of this process.
  std::optional<uint64_t> NumberOf(std::string_view command) const {
    if (command.size() < kBytes || !command.starts_with(prefix_)) return std::nullopt;
    return ByteReader(command.substr(prefix_.size())).U64();
  }

 private:
  std::string prefix_{kField};
};

}  // namespace kv
