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

// Counts the fields and list elements of a message, including nested ones, until there are more
// than `enough`. Returns nullopt if the bytes are malformed. The parser must not see them then,
// because it may build all objects before it notices.
std::optional<size_t> CountFields(std::string_view bytes, const google::protobuf::Descriptor& type,
                                  size_t enough, int depth = 0);

// Whether the bytes may have more than `most` fields. Reads them only if they are long enough for
// that, and then also returns true if they are malformed.
bool HasMoreFields(std::string_view bytes, const google::protobuf::Descriptor& type, size_t most);

// Fields per operation of a transaction: enough for a comparison and a range in each branch.
inline constexpr size_t kFieldsPerTxnOp = 40;
// The limit for a message between members. The largest one, which answers a forwarded batch, has
// about three quarters as many fields.
inline constexpr size_t kPeerFieldsMax = 250'000;
// Returns false if the bytes are malformed, or have more than kPeerFieldsMax fields.
bool ParseFromPeer(std::string_view bytes, google::protobuf::Message& message);

// Stops protobuf from logging in the whole process, because malformed requests could fill the log.
void SilenceProtobuf();

}  // namespace kv
