#include "client/cpp/rpc_client.h"

#include <grpcpp/support/proto_buffer_reader.h>

#include <algorithm>
#include <mutex>

#include "base/status.h"
#include "base/status_tag.h"
#include "client/cpp/endpoint.h"
#include "client/cpp/rpc_state.h"
#include "client/cpp/tls_channel.h"

namespace kv::client {
namespace {

constexpr StatusTag kOtherClusterTag{"kvd/other-cluster"};

}  // namespace

CallOptions SplitTimeout(absl::Duration timeout, size_t endpoints) {
  const absl::Duration share = timeout / static_cast<int64_t>(endpoints);
  return {timeout, std::max(share, std::min(timeout, absl::Seconds(1)))};
}

absl::Status ClusterIdGuard::Check(const pb::ResponseHeader& header) {
  if (id_ == 0) id_ = header.cluster_id();
  // A proxy may leave the ID out.
  if (header.cluster_id() == id_ || header.cluster_id() == 0) return absl::OkStatus();
  return kOtherClusterTag.AddTo(
      OutOfRange("the cluster ID has changed from {:x} to {:x}, for example after a restore, so "
                 "earlier revisions are no longer valid; read the keys again",
                 id_, header.cluster_id()));
}

bool ClusterIdGuard::IsMismatch(const absl::Status& error) { return kOtherClusterTag.IsOn(error); }

absl::Status RpcClient::Check(const Options& options) {
  if (options.endpoints.empty()) {
    return absl::InvalidArgumentError("no endpoints specified; set --endpoints");
  }
  for (const std::string& endpoint : options.endpoints) {
    RETURN_IF_ERROR(ParseEndpoint(endpoint, options.tls).status());
  }
  RETURN_IF_ERROR(CheckToken(options.token));
  return CheckTlsOptions(options);
}

bool RpcClient::IsEncryptedOrListed(const Options& options, const std::string& endpoint) {
  const absl::StatusOr<Target> target = ParseEndpoint(endpoint, options.tls);
  if (!target.ok()) return false;
  return target->tls || std::ranges::any_of(options.endpoints, [&](const std::string& each) {
           const absl::StatusOr<Target> listed = ParseEndpoint(each, options.tls);
           return listed.ok() && !listed->tls && listed->address == target->address;
         });
}

RpcClient::RpcClient(Options options) : state_(std::make_unique<State>()) {
  state_->options = std::move(options);
  state_->token = state_->options.token;
  state_->password = state_->options.password;
  for (const std::string& endpoint : state_->options.endpoints) {
    auto target = ParseEndpoint(endpoint, state_->options.tls);
    if (!target.ok()) continue;  // Check() reports invalid endpoints.
    state_->endpoints.push_back(std::make_unique<Endpoint>(endpoint, *target, state_->options));
  }
}

RpcClient::~RpcClient() {
  std::unique_lock lock(state_->mutex);
  state_->drained.wait(lock, [this] { return state_->calls == 0; });
}

bool RpcClient::ParseInto(const Bytes& bytes, google::protobuf::MessageLite& response) {
  if (bytes == nullptr || !bytes->Valid()) return true;
  grpc::ProtoBufferReader reader(bytes.get());
  return reader.status().ok() && response.ParseFromZeroCopyStream(&reader);
}

void RpcClient::CloseOldChannels() {
  for (const auto& endpoint : state_->endpoints) endpoint->CloseOldChannels();
}

std::optional<std::string> RpcClient::CauseOf(const absl::Status& error) const {
  return state_->options.diagnose ? state_->options.diagnose(error) : std::nullopt;
}

}  // namespace kv::client
