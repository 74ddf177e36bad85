// The properties of each kind of command (proto/internal/command.proto). A new kind does not
// compile until it has a row in the table.
#pragma once

#include <cstdint>
#include <optional>

namespace google::protobuf {
class Descriptor;
}

namespace kv {

struct CommandTraits {
  // Who may issue the command. kvd issues kMember commands itself, even without clients, so fork
  // detection doesn't count them as new data. Clients issue the others: kAdmin commands require the
  // root role, and kUser commands don't.
  enum class Issuer : uint8_t { kMember, kAdmin, kUser };
  // The alarms that block the command. NOSPACE blocks a transaction only if it contains a put.
  enum class Alarms : uint8_t { kNone, kCorrupt, kAll };
  // Whether the command reads keys. If it does, corrupt data can make it fail midway, so it must
  // modify nothing but its Batch, which can be discarded.
  enum class Reads : uint8_t { kNoKeys, kKeys };
  // The part of the state that the command changes, which determines the function that applies it.
  enum class Part : uint8_t {
    kStore,
    kLeases,
    kSessions,
    kQuotas,
    kUsers,
    kTokens,
    kVersion,
    kCheck,
    kMaintenance
  };

  const google::protobuf::Descriptor* (*body)() = nullptr;
  Part part = Part::kStore;
  Issuer issuer = Issuer::kAdmin;
  Alarms blocked_by = Alarms::kNone;
  Reads reads = Reads::kNoKeys;
};

// Returns nullopt if this release does not know the kind.
std::optional<CommandTraits> TraitsOf(uint32_t kind);

}  // namespace kv
