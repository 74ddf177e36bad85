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
  // A cluster without clients issues kMember commands too, so they are no sign of a fork. kAdmin
  // and kUser commands hold a client's data. Only kUser commands do not need the role root.
  enum class Issuer : uint8_t { kMember, kAdmin, kUser };
  // The alarms that refuse the command. NOSPACE refuses a transaction only if it has a put.
  enum class Alarms : uint8_t { kNone, kCorrupt, kAll };
  // A command that reads keys can meet damage. It must change nothing but its Batch.
  enum class Reads : uint8_t { kNoKeys, kKeys };
  // The part of the state that the command changes. It selects the function that applies it.
  enum class Part : uint8_t {
    kStore,
    kLeases,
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
  Alarms refused_by = Alarms::kNone;
  Reads reads = Reads::kNoKeys;
};

// Returns nothing if this release does not know the kind.
std::optional<CommandTraits> TraitsOf(uint32_t kind);

}  // namespace kv
