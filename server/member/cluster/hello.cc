#include "server/member/cluster/hello.h"

#include <fmt/format.h>

#include "base/sha256.h"
#include "base/status.h"
#include "proto/internal/parse.h"
#include "storage/disk/files.h"

namespace kv::cluster {
namespace {

namespace pb = ::kvd::internal;

absl::Status Malformed(std::string_view what) { return InvalidArgument("malformed {}", what); }

// Encodes `list` unambiguously, as input for a hash.
std::string Text(const std::vector<ListedMember>& list) {
  std::string text;
  for (const ListedMember& listed : list) {
    PutBytes(text, listed.name);
    PutU32(text, static_cast<uint32_t>(listed.peer_urls.size()));
    for (const std::string& url : listed.peer_urls) PutBytes(text, url);
  }
  return text;
}

}  // namespace

std::string EncodeHello(const NodeStatus& from, const std::string& to_name) {
  Hello hello;
  *hello.mutable_self() = from;
  // The STALE state is internal to a process. Peers see it as HALTED.
  if (from.state() == pb::STALE) hello.mutable_self()->set_state(pb::HALTED);
  hello.set_to_name(to_name);
  return hello.SerializeAsString();
}

absl::StatusOr<Hello> DecodeHello(std::string_view bytes) {
  Hello hello;
  if (!ParseFromPeer(bytes, hello)) return Malformed("hello");
  hello.DiscardUnknownFields();
  NodeStatus& from = *hello.mutable_self();
  if (from.state() < pb::BLANK || from.state() > pb::HALTED) return Malformed("hello");
  if (from.has_promise() && from.promise().initial_members().empty()) return Malformed("hello");
  if (!raft::DecodeMembers(from.holds().members())) from.clear_holds();
  return hello;
}

absl::StatusOr<NodeStatus> DecodeHelloResponse(std::string_view bytes) {
  const absl::StatusOr<Hello> answer = DecodeHello(bytes);
  if (!answer.ok()) return Malformed("Hello response");
  return answer->self();
}

std::string EncodeRecordRequest(const BootstrapRecord& record) {
  pb::BootstrapRequest request;
  *request.mutable_record() = record;
  return request.SerializeAsString();
}

absl::StatusOr<BootstrapRecord> DecodeRecordRequest(std::string_view bytes) {
  pb::BootstrapRequest request;
  if (!ParseFromPeer(bytes, request) || !request.has_record()) return Malformed("bootstrap record");
  request.DiscardUnknownFields();
  return request.record();
}

std::string EncodeVerdict(const absl::Status& verdict) {
  pb::BootstrapResponse response;
  response.set_refusal(std::string(Message(verdict)));
  return response.SerializeAsString();
}

absl::Status DecodeVerdict(std::string_view bytes) {
  pb::BootstrapResponse response;
  if (!ParseFromPeer(bytes, response)) return Malformed("Prepare response");
  if (response.refusal().empty()) return absl::OkStatus();
  return absl::FailedPreconditionError(response.refusal());
}

std::string ListText(const std::vector<ListedMember>& list) {
  std::string text;
  for (const ListedMember& listed : list) {
    for (const std::string& url : listed.peer_urls) {
      const bool bare = url == fmt::format("http://{}:2380", listed.name);
      text += (text.empty() ? "" : ",") + listed.name + (bare ? "" : "=" + url);
    }
  }
  return text;
}

std::string HashToken(std::string_view token) { return Hmac(token, "kvd initial cluster token"); }

std::string HashConfiguration(std::string_view token, const std::vector<ListedMember>& list) {
  return Hmac(token, "kvd founding 1" + Text(list));
}

std::string HashDiscoverySettings(std::string_view token_hash,
                                  const std::vector<ListedMember>& candidates,
                                  size_t initial_members) {
  return Hmac(token_hash, fmt::format("kvd survey 1 {}", initial_members) + Text(candidates));
}

}  // namespace kv::cluster
