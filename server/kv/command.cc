#include "server/kv/command.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <utility>

#include "base/bytes.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/internal/wire_writer.h"

namespace kv {
namespace {

constexpr size_t kTimeBytes = 7;  // The size of the timestamp that the leader appends.
// Room for the fields that most commands have besides their body, if the user's name is short.
constexpr size_t kUsualFieldsBytes = 24 + kTimeBytes;

// Calls `on_integer` or `on_bytes` with the number and value of each field in a protobuf message.
// Fields may repeat and may come in any order. Returns false if the message is malformed or
// contains a group, which no kvd or etcd message uses.
bool VisitFields(std::string_view message, auto on_integer, auto on_bytes) {
  using Wire = google::protobuf::internal::WireFormatLite;
  const auto end = static_cast<int>(message.size());
  google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(message.data()), end);
  while (in.CurrentPosition() < end) {
    // Read the tag as 64 bits to reject an oversized one. ReadTag would silently drop its high
    // bits, unlike protobuf's parser.
    uint64_t wide_tag = 0;
    if (!in.ReadVarint64(&wide_tag) || wide_tag > UINT32_MAX) return false;
    const auto tag = static_cast<uint32_t>(wide_tag);
    const int number = Wire::GetTagFieldNumber(tag);
    const Wire::WireType type = Wire::GetTagWireType(tag);
    if (number == 0 || type == Wire::WIRETYPE_START_GROUP) return false;
    if (uint64_t integer = 0; type == Wire::WIRETYPE_VARINT) {
      if (!in.ReadVarint64(&integer)) return false;
      on_integer(number, integer);
    } else if (int size = 0; type == Wire::WIRETYPE_LENGTH_DELIMITED) {
      if (!in.ReadVarintSizeAsInt(&size) || !in.Skip(size)) return false;
      on_bytes(number, std::string_view(message.data() + in.CurrentPosition() - size,
                                        static_cast<size_t>(size)));
    } else if (!Wire::SkipField(&in, tag)) {
      return false;
    }
  }
  return true;
}

}  // namespace

std::string EncodeCommand(kvd::internal::Kind kind, std::string_view body, uint32_t min_version) {
  using kvd::internal::Command;
  std::string command;
  command.reserve(body.size() + kUsualFieldsBytes);
  wire::Append(command, [&](auto& out) {
    wire::WriteInteger(out, Command::kKindFieldNumber, static_cast<int>(kind));
    wire::WriteInteger(out, Command::kMinVersionFieldNumber, min_version);
    wire::WriteBytes(out, Command::kBodyFieldNumber, body);
  });
  return command;
}

// The body encodes ClusterVersion{version: 1}. That is a no-op, because every cluster is already at
// version 1 or higher.
const std::string& LandmarkCommand() {
  static const auto* command =
      new std::string(EncodeCommand(kvd::internal::CLUSTER_VERSION, "\x08\x01"));
  return *command;
}

std::string WithPrincipal(std::string command, const Principal& principal) {
  using kvd::internal::Command;
  const auto write_fields = [&principal](auto& out) {
    wire::WriteLength(out, Command::kUserFieldNumber, principal.user.size());  // Even if empty.
    out.Raw(principal.user);
    wire::WriteInteger(out, Command::kAuthRevisionFieldNumber, principal.revision);
  };
  const size_t bytes = command.size() + wire::SizeOf(write_fields) + kTimeBytes;
  if (bytes > command.capacity()) {
    // Growing the string would double its capacity, and the log would keep that memory.
    std::string exact;
    exact.reserve(bytes);
    command = std::move(exact.append(command));
  }
  wire::Append(command, write_fields);
  return command;
}

std::string EncodeCommandTime(int64_t unix_millis) {
  kvd::internal::Command suffix;
  suffix.set_time_ms(unix_millis);
  return suffix.SerializeAsString();
}

std::string EncodeAuthorized() {
  kvd::internal::Command suffix;
  suffix.set_authorized(true);
  return suffix.SerializeAsString();
}

std::string EncodeContinuesRevoke() {
  kvd::internal::Command suffix;
  suffix.set_continues_revoke(true);
  return suffix.SerializeAsString();
}

std::string EncodeIncrement() {
  kvd::internal::Command suffix;
  suffix.set_min_version(kSessionVersion);
  suffix.set_increment(true);
  return suffix.SerializeAsString();
}

std::string EncodeTtlList(const std::vector<uint32_t>& ttls) {
  kvd::internal::Command suffix;
  suffix.set_min_version(kSessionVersion);
  for (const uint32_t ttl : ttls) PutU32(*suffix.mutable_ttls(), ttl);
  return suffix.SerializeAsString();
}

std::optional<CommandView> ReadCommand(std::string_view bytes) {
  using kvd::internal::Command;
  CommandView command;
  const auto on_integer = [&command](int number, uint64_t value) {
    const auto narrow = static_cast<uint32_t>(value);
    if (number == Command::kKindFieldNumber) command.kind = narrow;
    if (number == Command::kMinVersionFieldNumber) command.min_version = narrow;
    if (number == Command::kAuthRevisionFieldNumber) command.auth_revision = value;
    if (number == Command::kOverRateFieldNumber) command.over_rate = value != 0;
    if (number == Command::kAuthorizedFieldNumber) command.authorized = value != 0;
    if (number == Command::kContinuesRevokeFieldNumber) command.continues_revoke = value != 0;
    if (number == Command::kTtlPutsFieldNumber) command.ttl_puts = value != 0;
    if (number == Command::kSessionFieldNumber) command.identity.session = value;
    if (number == Command::kSessionNonceFieldNumber) command.identity.nonce = value;
    if (number == Command::kSequenceFieldNumber) command.identity.sequence = value;
    if (number == Command::kChecksumFieldNumber) command.identity.checksum = narrow;
    if (number == Command::kIncrementFieldNumber) command.increment = value != 0;
    if (number == Command::kKeysMaxFieldNumber) command.keys_max = value;
    if (number == Command::kDeletionBytesMaxFieldNumber) command.deletion_bytes_max = value;
    if (number == Command::kTimeMsFieldNumber) command.time_ms = static_cast<int64_t>(value);
  };
  const auto on_bytes = [&command](int number, std::string_view value) {
    if (number == Command::kBodyFieldNumber) command.body = value;
    if (number == Command::kUserFieldNumber) command.user = value;
    if (number == Command::kTtlsFieldNumber) command.ttls = value;
    if (number == Command::kRateChargesFieldNumber) command.rate_charges = value;
  };
  if (!VisitFields(bytes, on_integer, on_bytes)) return std::nullopt;
  // Older members ignore these fields, so they have no meaning in a command that those may apply.
  if (command.min_version < kSessionVersion) {
    command.identity = {};
    command.increment = false;
    command.ttls = {};
  }
  return command;
}

std::optional<PutView> ReadPut(std::string_view bytes) {
  using etcdserverpb::PutRequest;
  PutView put;
  const auto on_integer = [&put](int number, uint64_t value) {
    if (number == PutRequest::kLeaseFieldNumber) put.lease = static_cast<int64_t>(value);
    if (number == PutRequest::kPrevKvFieldNumber) put.prev_kv = value != 0;
    if (number == PutRequest::kIgnoreValueFieldNumber) put.ignore_value = value != 0;
    if (number == PutRequest::kIgnoreLeaseFieldNumber) put.ignore_lease = value != 0;
  };
  const auto on_bytes = [&put](int number, std::string_view value) {
    if (number == PutRequest::kKeyFieldNumber) put.key = value;
    if (number == PutRequest::kValueFieldNumber) put.value = value;
  };
  if (!VisitFields(bytes, on_integer, on_bytes)) return std::nullopt;
  return put;
}

absl::StatusOr<const PutView*> PutBodyOf(const CommandView& command) {
  if (!command.put) command.put = ReadPut(command.body);
  if (!command.put) return MalformedCommandError("PutRequest");
  return &*command.put;
}

absl::StatusOr<etcdserverpb::TxnRequest*> TxnBodyOf(const CommandView& command) {
  if (command.txn == nullptr) {
    ASSIGN_OR_RETURN(auto txn, BodyOf<etcdserverpb::TxnRequest>(command));
    command.txn = std::make_shared<etcdserverpb::TxnRequest>(std::move(txn));
  }
  return command.txn.get();
}

}  // namespace kv
