// Parses untrusted protobuf messages with bounded memory. Limiting the message size is not enough,
// because two bytes on the wire can expand to an object of a hundred bytes.
#pragma once

#include <cstddef>
#include <optional>
#include <string_view>

namespace google::protobuf {
class Descriptor;
class Message;
}  // namespace google::protobuf

namespace kv {

// Counts a message's fields and list elements recursively, stopping once the count exceeds
// `enough`. Returns nullopt for malformed input, which must not be parsed, because protobuf may
// allocate every object before it finds the error.
std::optional<size_t> CountFields(std::string_view bytes, const google::protobuf::Descriptor& type,
                                  size_t enough, int depth = 0);

// Whether the message has more than `most` fields or is malformed. If bytes.size() <= most, it
// returns false without looking at the bytes.
bool HasMoreFields(std::string_view bytes, const google::protobuf::Descriptor& type, size_t most);

// The field budget per transaction operation, which covers a compare and a range in each branch.
inline constexpr size_t kFieldsPerTxnOp = 40;
// The maximum number of fields in a peer message. The largest valid message, the response to a
// forwarded batch, reaches about 75% of this limit.
inline constexpr size_t kPeerFieldsMax = 250'000;
// Returns false if the bytes are malformed, or have more than kPeerFieldsMax fields.
bool ParseFromPeer(std::string_view bytes, google::protobuf::Message& message);

// Disables protobuf's logging process-wide, because malformed requests could flood the log.
void SilenceProtobuf();

}  // namespace kv
