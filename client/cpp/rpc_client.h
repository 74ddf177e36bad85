// A gRPC client for kvd and etcd, with failover between endpoints and safe retries.
//
// All calls share one endpoint and move to the next in the list when it fails. Reads are retried
// until their timeout, and so are writes with an identity. Any other write is retried only if it
// definitely did not take effect; otherwise the caller gets WriteOutcome::kUnknown. Writes are sent
// only over an established connection, so an unreachable server never causes an unknown outcome.
//
// Thread-safe. Only the functions named ...AndWait, OpenStream, Stream::Read and Stream::Finish
// block. Every `done` callback runs exactly once, on a gRPC thread. It must not destroy the client.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <future>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"

namespace grpc {
class ByteBuffer;
}

namespace kv::client {

struct Options {
  // At least one endpoint: "host:port", "http://host:port", "https://host:port" or "unix:/path".
  std::vector<std::string> endpoints;
  // How long a call keeps trying while connections are refused, across all endpoints. A server that
  // is merely slow to accept gets the call's full timeout.
  absl::Duration dial_timeout = absl::Seconds(2);
  bool wait_for_ready = false;  // If set, refused connections are retried until the call times out.
  // For long-lived clients, whose endpoint may be a proxy in front of several members. If set, the
  // client replaces a connection on which calls keep failing, retries a stream that was reset, and
  // doubles CallOptions::attempt_timeout after each timeout instead of dropping that limit.
  bool reconnects = false;
  // The ping interval. Values below 10 s are raised, because servers reject more frequent pings.
  absl::Duration keepalive_time = absl::Seconds(10);
  absl::Duration keepalive_timeout = absl::Seconds(6);
  int send_bytes_max = 2 * 1024 * 1024;
  int receive_bytes_max = 0;  // 0 means no limit.

  // Use TLS for endpoints without a scheme. Endpoints with https:// always use it.
  bool tls = false;
  bool skip_verify = false;  // Accept any server certificate.
  std::string ca_pem;        // If empty, the client trusts the CAs of the system.
  std::string cert_pem;      // The client certificate; needs key_pem.
  std::string key_pem;
  // The name that server certificates must be valid for. The default is the endpoint's host.
  std::string server_name;

  std::string user;  // If set, the client authenticates as this user when it needs a token.
  std::string password;
  std::string token;  // A token to use instead of user and password.
  // The files that the fields above came from, if any. The client rereads the TLS files when it
  // reconnects, the password whenever it authenticates, and the token once a second. If a file is
  // missing, empty or invalid, it keeps the previous content.
  std::string ca_file, cert_file, key_file, password_file, token_file;
  // If set, replaces the server's error message for a request without credentials.
  std::string missing_credentials_message;

  // Optional hook that looks for the cause after CallAndWait or StreamAndWait fails. Its result
  // replaces the error message, but not the code. Runs on the caller's thread and may block.
  std::function<std::optional<std::string>(const absl::Status&)> diagnose;
};

// Whether a call took effect.
enum class WriteOutcome {
  kDone,     // The call took effect, and the response is valid.
  kNotDone,  // The call definitely did not take effect.
  kUnknown,  // The call may have taken effect, or may still do so.
};

template <typename Response>
struct CallResult {
  // The error of a unary call has details (proto/error_details.h), whose outcome matches `outcome`.
  absl::Status status = {};
  WriteOutcome outcome = WriteOutcome::kUnknown;
  Response response = {};
  // The last endpoint that was tried. May be empty if Options::diagnose has found the cause.
  std::string endpoint = {};

  bool ok() const { return status.ok(); }
};

template <typename Response>
using Done = absl::AnyInvocable<void(CallResult<Response>) &&>;

struct CallOptions {
  absl::Duration timeout = absl::Seconds(5);  // The timeout of the whole call, including retries.
  // The timeout of the first attempt. If it expires, the call is retried at the next endpoint with
  // all the remaining time (but see Options::reconnects). Kind::kWrite ignores this timeout.
  absl::Duration attempt_timeout = absl::InfiniteDuration();
  // Whether Options::diagnose runs after a failure. Its time is not part of the timeout.
  bool diagnose = true;
};

// Splits a timeout among the endpoints, so that a read can fail over from a hung server.
CallOptions SplitTimeout(absl::Duration timeout, size_t endpoints);

enum class Kind {
  kRead,   // Safe to repeat.
  kWrite,  // Not retried after an unknown outcome.
  // A kvd.v1 write. The client adds its `write_id`, and retries it until it has a final result.
  kIdentifiedWrite,
};

// An RPC method.
template <typename Req, typename Resp>
struct Method {
  using Request = Req;
  using Response = Resp;
  const char* path;
  Kind kind;
};

namespace pb = etcdserverpb;
inline constexpr Method<pb::RangeRequest, pb::RangeResponse> kRange{"/etcdserverpb.KV/Range",
                                                                    Kind::kRead};
inline constexpr Method<pb::RangeRequest, pb::RangeStreamResponse> kRangeStream{
    "/etcdserverpb.KV/RangeStream", Kind::kRead};
inline constexpr Method<pb::PutRequest, pb::PutResponse> kPut{"/etcdserverpb.KV/Put", Kind::kWrite};
inline constexpr Method<pb::DeleteRangeRequest, pb::DeleteRangeResponse> kDeleteRange{
    "/etcdserverpb.KV/DeleteRange", Kind::kWrite};
inline constexpr Method<pb::TxnRequest, pb::TxnResponse> kTxn{"/etcdserverpb.KV/Txn", Kind::kWrite};
// Use this method for transactions without puts and deletes.
inline constexpr Method<pb::TxnRequest, pb::TxnResponse> kReadOnlyTxn{"/etcdserverpb.KV/Txn",
                                                                      Kind::kRead};
inline constexpr Method<pb::CompactionRequest, pb::CompactionResponse> kCompact{
    "/etcdserverpb.KV/Compact", Kind::kWrite};
inline constexpr Method<pb::LeaseGrantRequest, pb::LeaseGrantResponse> kLeaseGrant{
    "/etcdserverpb.Lease/LeaseGrant", Kind::kWrite};
inline constexpr Method<pb::LeaseRevokeRequest, pb::LeaseRevokeResponse> kLeaseRevoke{
    "/etcdserverpb.Lease/LeaseRevoke", Kind::kWrite};
// This is a streaming RPC, but a unary call to it renews the lease once and is safe to retry.
inline constexpr Method<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse> kLeaseKeepAlive{
    "/etcdserverpb.Lease/LeaseKeepAlive", Kind::kRead};
inline constexpr Method<pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse> kLeaseTimeToLive{
    "/etcdserverpb.Lease/LeaseTimeToLive", Kind::kRead};
inline constexpr Method<pb::LeaseLeasesRequest, pb::LeaseLeasesResponse> kLeaseLeases{
    "/etcdserverpb.Lease/LeaseLeases", Kind::kRead};
inline constexpr Method<pb::MemberListRequest, pb::MemberListResponse> kMemberList{
    "/etcdserverpb.Cluster/MemberList", Kind::kRead};
inline constexpr Method<pb::StatusRequest, pb::StatusResponse> kStatus{
    "/etcdserverpb.Maintenance/Status", Kind::kRead};
inline constexpr Method<pb::HashKVRequest, pb::HashKVResponse> kHashKV{
    "/etcdserverpb.Maintenance/HashKV", Kind::kRead};
inline constexpr Method<pb::SnapshotRequest, pb::SnapshotResponse> kSnapshot{
    "/etcdserverpb.Maintenance/Snapshot", Kind::kRead};
// Use this method only for the action GET.
inline constexpr Method<pb::AlarmRequest, pb::AlarmResponse> kAlarmGet{
    "/etcdserverpb.Maintenance/Alarm", Kind::kRead};
inline constexpr Method<pb::MemberAddRequest, pb::MemberAddResponse> kMemberAdd{
    "/etcdserverpb.Cluster/MemberAdd", Kind::kWrite};
inline constexpr Method<pb::MemberRemoveRequest, pb::MemberRemoveResponse> kMemberRemove{
    "/etcdserverpb.Cluster/MemberRemove", Kind::kWrite};
inline constexpr Method<pb::MemberUpdateRequest, pb::MemberUpdateResponse> kMemberUpdate{
    "/etcdserverpb.Cluster/MemberUpdate", Kind::kWrite};
inline constexpr Method<pb::MemberPromoteRequest, pb::MemberPromoteResponse> kMemberPromote{
    "/etcdserverpb.Cluster/MemberPromote", Kind::kWrite};
inline constexpr Method<pb::AlarmRequest, pb::AlarmResponse> kAlarmChange{
    "/etcdserverpb.Maintenance/Alarm", Kind::kWrite};
inline constexpr Method<pb::MoveLeaderRequest, pb::MoveLeaderResponse> kMoveLeader{
    "/etcdserverpb.Maintenance/MoveLeader", Kind::kWrite};
inline constexpr Method<pb::DefragmentRequest, pb::DefragmentResponse> kDefragment{
    "/etcdserverpb.Maintenance/Defragment", Kind::kWrite};
inline constexpr Method<pb::DowngradeRequest, pb::DowngradeResponse> kDowngrade{
    "/etcdserverpb.Maintenance/Downgrade", Kind::kWrite};
inline constexpr Method<pb::AuthenticateRequest, pb::AuthenticateResponse> kAuthenticate{
    "/etcdserverpb.Auth/Authenticate", Kind::kRead};

// Whether a failed request took effect, and whether to retry it.
struct RetryDecision {
  WriteOutcome outcome = WriteOutcome::kUnknown;
  bool retry = false;  // A retry is safe and may succeed.
};
// Classifies the status of a request that was sent, by its details if it has any.
RetryDecision ClassifyError(Kind kind, const absl::Status& error);

// If `error` says that no endpoint can be reached, returns why the first endpoint failed.
std::optional<std::string> WhyUnreachable(const absl::Status& error);
// Whether such an error comes from a certificate that one of the two sides has rejected.
bool IsTlsRejection(const absl::Status& error);

// Whether a Kind::kIdentifiedWrite was never sent, because the server refused to open a session.
bool IsSessionRefused(const absl::Status& error);

// Checks that a sequence of responses comes from one cluster, because revisions are meaningless in
// another. A restore, forced recovery or migration gives the cluster a new ID.
class ClusterIdGuard {
 public:
  explicit ClusterIdGuard(uint64_t id = 0) : id_(id) {}  // With 0, the first response sets the ID.
  // Fails if the response came from another cluster. kvd::IsCompacted is true for that error,
  // because the remedy is the same: read the keys again.
  absl::Status Check(const pb::ResponseHeader& header);
  static bool IsMismatch(const absl::Status& error);

 private:
  uint64_t id_;
};

class RpcClient {
  struct State;

 public:
  // Returns InvalidArgument for a missing or invalid endpoint, certificate or token. Call it before
  // the constructor, which ignores invalid endpoints. Neither function connects.
  static absl::Status Check(const Options& options);
  // Whether `endpoint` uses TLS, or equals one of `options.endpoints` after normalization.
  static bool IsEncryptedOrListed(const Options& options, const std::string& endpoint);
  explicit RpcClient(Options options);
  // Waits until all calls in flight have finished or timed out.
  ~RpcClient();

  template <typename Request, typename Response>
  void Call(const Method<Request, Response>& method, const Request& request,
            const CallOptions& options, std::type_identity_t<Done<Response>> done) {
    CallBytes(method.path, method.kind, request.SerializeAsString(), options,
              [done = std::move(done)](CallResult<Bytes> bytes) mutable {
                std::move(done)(Parse<Response>(std::move(bytes)));
              });
  }

  // Like Call, but returns the answer as a future.
  template <typename Request, typename Response>
  std::future<CallResult<Response>> Start(const Method<Request, Response>& method,
                                          const Request& request, const CallOptions& options) {
    std::promise<CallResult<Response>> answered;
    auto answer = answered.get_future();
    Call(method, request, options,
         [answered = std::move(answered)](CallResult<Response> a) mutable {
           answered.set_value(std::move(a));
         });
    return answer;
  }

  template <typename Request, typename Response>
  CallResult<Response> CallAndWait(const Method<Request, Response>& method, const Request& request,
                                   const CallOptions& options = {}) {
    return Diagnosed(Await(Start(method, request, options)), options);
  }

  // Sends a read as a hedged request (Dean and Barroso, "The Tail at Scale"). If an endpoint
  // doesn't respond within its share of the timeout, the next one is tried in parallel, so the call
  // survives both hung members and a slow cluster. Returns the first success, or else the first
  // request's error.
  template <typename Request, typename Response>
  CallResult<Response> HedgeAndWait(const Method<Request, Response>& method, const Request& request,
                                    const CallOptions& options) {
    CallResult<Bytes> answer = HedgeBytesAndWait(method.path, request.SerializeAsString(), options);
    return Diagnosed(Parse<Response>(std::move(answer)), options);
  }

  // Calls a server-streaming method and waits for its end. `each` gets the responses in order, on
  // this thread; an error from `each` ends the call. Retries stop at the first response, or after
  // ten seconds. `options.timeout` limits the whole stream.
  template <typename Request, typename Response>
  CallResult<Response> StreamAndWait(
      const Method<Request, Response>& method, const Request& request, const CallOptions& options,
      std::type_identity_t<std::function<absl::Status(Response)>> each) {
    CallResult<Bytes> end = StreamBytesAndWait(
        method.path, request.SerializeAsString(), options, [&each](const std::string& bytes) {
          Response response;
          if (!response.ParseFromString(bytes)) {
            return absl::InternalError("cannot parse the server's response");
          }
          return each(std::move(response));
        });
    return Diagnosed(Parse<Response>(std::move(end)), options);
  }

  // A bidirectional stream to one endpoint. Must be destroyed before its client. Only one thread
  // may call Read and Finish; any thread may call Write and Cancel.
  class Stream {
   public:
    ~Stream();  // Cancels the stream if it is not finished.

    void Write(std::string request);    // Queues a request. Does nothing after the stream's end.
    std::optional<std::string> Read();  // Blocks. Returns nullopt at the end of the stream.
    absl::Status Finish();              // Call it once, after Read has returned nullopt.
    void Cancel();                      // Makes Read return nullopt soon.

   private:
    friend class RpcClient;
    struct Call;
    Stream(std::unique_ptr<Call> call, State* state, const char* path);
    bool Await(int tag);

    const std::unique_ptr<Call> call_;
    State* const state_;
    const size_t endpoint_;
  };

  // Opens a stream at the first endpoint that answers. After a stream fails, the next one starts at
  // the next endpoint.
  absl::StatusOr<std::unique_ptr<Stream>> OpenStream(
      const char* path, const std::vector<std::pair<std::string, std::string>>& metadata,
      const CallOptions& options);

 private:
  class Attempts;
  // A response in gRPC's own buffers, which saves copying it. Null at the end of a stream.
  using Bytes = std::shared_ptr<grpc::ByteBuffer>;

  static bool ParseInto(const Bytes& bytes, google::protobuf::MessageLite& response);

  template <typename Response>
  static CallResult<Response> Parse(CallResult<Bytes> bytes) {
    CallResult<Response> answer{.status = std::move(bytes.status),
                                .outcome = bytes.outcome,
                                .endpoint = std::move(bytes.endpoint)};
    if (answer.status.ok() && !ParseInto(bytes.response, answer.response)) {
      answer.status =
          absl::InternalError(answer.endpoint + " sent a response that cannot be parsed");
    }
    return answer;
  }

  // Also closes the connections that the call leaves behind, which add up during an outage.
  template <typename Result>
  Result Await(std::future<Result> future) {
    while (future.wait_for(std::chrono::seconds(1)) != std::future_status::ready) {
      CloseOldChannels();
    }
    CloseOldChannels();
    return future.get();
  }

  template <typename Response>
  CallResult<Response> Diagnosed(CallResult<Response> answer, const CallOptions& options) const {
    if (answer.ok() || !options.diagnose) return answer;
    if (const std::optional<std::string> cause = CauseOf(answer.status)) {
      answer.status = Annotate(answer.status, "{}", *cause);
      // Omit the endpoint, since the cause lies elsewhere, unless a write may be pending there.
      if (answer.outcome != WriteOutcome::kUnknown) answer.endpoint.clear();
    }
    return answer;
  }
  std::optional<std::string> CauseOf(const absl::Status& error) const;
  void CloseOldChannels();  // Must not run on a gRPC thread, where it would deadlock.

  void CallBytes(const char* path, Kind kind, std::string request, const CallOptions& options,
                 Done<Bytes> done);
  CallResult<Bytes> HedgeBytesAndWait(const char* path, const std::string& request,
                                      const CallOptions& options);
  CallResult<Bytes> StreamBytesAndWait(const char* path, std::string request,
                                       const CallOptions& options,
                                       std::function<absl::Status(const std::string&)> each);

  const std::unique_ptr<State> state_;
};

}  // namespace kv::client
