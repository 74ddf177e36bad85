// Parses untrusted protobuf messages with bounded memory. Two bytes on the wire can be an object
// of a hundred bytes, so a limit on the length is not enough. Stateless.
#pragma once

#include <cstddef>
#include <optional>
#include <string_view>

namespace google::protobuf {
class Descriptor;
class Message;
}  // namespace google::protobuf

namespace kv {

// Counts the fields and list elements of a message, including nested ones, and stops above
// `enough`. Returns nullopt for malformed bytes. Do not parse such bytes, because protobuf may
// allocate all objects before it finds the error.
std::optional<size_t> CountFields(std::string_view bytes, const google::protobuf::Descriptor& type,
                                  size_t enough, int depth = 0);

// Whether the message has more than `most` fields or is malformed. If bytes.size() <= most, it
// returns false without looking at the bytes.
bool HasMoreFields(std::string_view bytes, const google::protobuf::Descriptor& type, size_t most);

// Fields per operation of a transaction: enough for a comparison and a range in each branch.
inline constexpr size_t kFieldsPerTxnOp = 40;
// The maximum number of fields in a peer message. The largest valid message, the response to a
// forwarded batch, reaches about 75% of this limit.
inline constexpr size_t kPeerFieldsMax = 250'000;
// Returns false if the bytes are malformed, or have more than kPeerFieldsMax fields.
bool ParseFromPeer(std::string_view bytes, google::protobuf::Message& message);

// Stops protobuf from logging in the whole process, because malformed requests could fill the log.
void SilenceProtobuf();

}  // namespace kv
