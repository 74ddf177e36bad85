// Converts Raft messages to and from their protobuf wire format.
//
// All entries of an append are packed into one field, each with the checksum that the leader
// computed. Decoding accepts untrusted input and returns nullopt if it is malformed or a checksum
// doesn't match, so corrupt entries never reach the core.
#pragma once

#include <cstddef>
#include <optional>

#include "server/raft/message.h"

namespace kvd::internal {
class Envelope;
}

namespace kv {

void EncodeEnvelope(const raft::Envelope& envelope, kvd::internal::Envelope* out);
std::optional<raft::Envelope> DecodeEnvelope(const kvd::internal::Envelope& in);

// The approximate size of an envelope on the wire and in a queue.
size_t EnvelopeBytes(const raft::Envelope& envelope);

}  // namespace kv
