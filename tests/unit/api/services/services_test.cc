// The services of a member, over a real gRPC channel.
#include "server/api/services/services.h"

#include <fmt/format.h>
#include <google/protobuf/text_format.h>
#include <grpcpp/alarm.h>
#include <grpcpp/generic/generic_stub.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <chrono>
#include <future>
#include <string>
#include <thread>
#include <vector>

#include "base/status.h"
#include "proto/etcd/rpc.grpc.pb.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/common/validate.h"
#include "server/ops/monitor/activity.h"
#include "server/ops/monitor/monitor.h"
#include "tests/support/allocated_bytes.h"
#include "tests/unit/api/services/contract_rows.h"
#include "tests/unit/api/services/lone_member.h"
#include "tests/unit/api/services/show.h"
#include "tests/unit/net/http/http2_client.h"

namespace kv::api {
namespace {

using namespace etcdserverpb;  // NOLINT(google-build-using-namespace)

// Makes a call with raw bytes. If it succeeds, `response` gets the bytes of the response.
grpc::Status CallRaw(const std::shared_ptr<grpc::Channel>& channel, const std::string& method,
                     const std::string& bytes, std::string* response = nullptr,
                     std::chrono::milliseconds deadline = std::chrono::seconds(30)) {
  grpc::GenericStub stub(channel);
  grpc::ClientContext context;
  context.set_deadline(std::chrono::system_clock::now() + deadline);
  const grpc::Slice slice(bytes);
  const grpc::ByteBuffer request(&slice, 1);
  grpc::ByteBuffer answer;
  std::promise<grpc::Status> done;
  stub.UnaryCall(&context, method, {}, &request, &answer,
                 [&](grpc::Status status) { done.set_value(std::move(status)); });
  grpc::Status status = done.get_future().get();
  if (status.ok() && response != nullptr) {
    std::vector<grpc::Slice> slices;
    answer.Dump(&slices);
    response->clear();
    for (const grpc::Slice& part : slices) {
      response->append(reinterpret_cast<const char*>(part.begin()), part.size());
    }
  }
  return status;
}

grpc::Status Get(LoneMember& member, const RangeRequest& request, RangeResponse* response,
                 bool require_leader = false) {
  grpc::ClientContext context;
  if (require_leader) context.AddMetadata("hasleader", "true");
  context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(20));
  return member.kv().Range(&context, request, response);
}

RangeRequest Everything() {
  RangeRequest request;
  request.set_key(std::string(1, '\0'));
  request.set_range_end(std::string(1, '\0'));
  return request;
}

grpc::Status AskHealth(const std::shared_ptr<grpc::Channel>& channel, const std::string& service,
                       std::string* answer) {
  // HealthCheckRequest{service = 1}, HealthCheckResponse{status = 1}: 1 SERVING, 2 NOT_SERVING.
  std::string request;
  if (!service.empty()) {
    request = fmt::format("\x0a{}{}", static_cast<char>(service.size()), service);
  }
  return CallRaw(channel, "/grpc.health.v1.Health/Check", request, answer);
}

}  // namespace

TEST_CASE("requests are answered as by etcd") {
  for (const std::string file :
       {"tests/unit/api/services/contract_rows.txt", "tests/unit/api/services/random_rows.txt",
        "tests/unit/api/services/sort_rows.txt"}) {
    LoneMember member(Options{.key_bytes_max = SIZE_MAX});  // etcd has no such limit.
    for (const ContractRow& row : LoadContractRows(file)) {
      CAPTURE(file, row.line, row.method, row.request);
      CHECK(AskContractRow(member.channel(), row) == row.answer);
    }
  }
}

TEST_CASE("each response header has cluster, member and term once") {
  LoneMember member;
  const auto good = [&](const ResponseHeader& header) {
    return header.cluster_id() == LoneMember::kClusterId && header.member_id() == LoneMember::kId &&
           header.raft_term() == member.replica().term();
  };
  for (const std::string method : {"Range", "Put", "DeleteRange"}) {
    std::string bytes;
    REQUIRE(CallRaw(member.channel(), "/etcdserverpb.KV/" + method, "\x0a\x01k", &bytes).ok());
    PutResponse response;  // The header is the first field of every response.
    REQUIRE(response.ParseFromString(bytes));
    CHECK(good(response.header()));
    CHECK(response.header().revision() >= 1);
    // There must not be a second header, which parsers would merge into the first.
    CHECK(bytes.find('\x0a', 1 + static_cast<size_t>(bytes[1])) == std::string::npos);
  }
  std::string bytes;
  REQUIRE(CallRaw(member.channel(), "/etcdserverpb.Cluster/MemberList", "\x08\x01", &bytes).ok());
  MemberListResponse members;
  REQUIRE(members.ParseFromString(bytes));
  CHECK(good(members.header()));
  CHECK(members.header().revision() == 0);
  REQUIRE(members.members_size() == 1);
  CHECK(members.members(0).id() == LoneMember::kId);
  CHECK(members.members(0).name() == "lone");
  CHECK(members.members(0).clienturls(0) == "http://127.0.0.1:2");
  CHECK_FALSE(members.members(0).islearner());
}

TEST_CASE("Status fills all fields that apply to a single leader") {
  LoneMember member(Options{.quota_bytes = 1 << 30});
  REQUIRE(member.Put("k", "v").ok());
  grpc::ClientContext context;
  StatusResponse status;
  REQUIRE(member.maintenance().Status(&context, {}, &status).ok());
  CHECK(status.version() == "3.7.3");
  CHECK(status.storageversion() == "3.7.0");
  CHECK(status.header().revision() == 2);
  CHECK(status.leader() == LoneMember::kId);
  CHECK(status.raftterm() == member.replica().term());
  CHECK(status.raftindex() >= status.raftappliedindex());
  CHECK(status.raftappliedindex() >= 3);
  CHECK(status.dbsize() > 0);
  CHECK(status.dbsizeinuse() > 0);
  CHECK(status.dbsizequota() == 1 << 30);
  CHECK(status.has_downgradeinfo());
  CHECK(status.errors_size() == 0);
  CHECK_FALSE(status.islearner());
}

TEST_CASE("without a leader, only requests that need none succeed") {
  LoneMember member({.election_timeout = absl::Milliseconds(100)}, Cluster::kWithAbsentVoter);
  RangeRequest request;
  request.set_key("k");
  RangeResponse response;
  CHECK(Show(Get(member, request, &response, /*require_leader=*/true)) == Show(Error::kNoLeader));
  request.set_serializable(true);
  CHECK(Get(member, request, &response).ok());
  CHECK(Show(Get(member, request, &response, /*require_leader=*/true)) == Show(Error::kNoLeader));

  grpc::ClientContext context;
  StatusResponse status;
  REQUIRE(member.maintenance().Status(&context, {}, &status).ok());
  CHECK(status.leader() == 0);
  REQUIRE(status.errors_size() == 1);
  CHECK(status.errors(0) == "etcdserver: no leader");

  std::string health;
  REQUIRE(AskHealth(member.channel(), "", &health).ok());
  CHECK(health == "\x08\x02");
  // The request timeout: 5 s and two election timeouts.
  CHECK(RequestTimeout(member.options()) == absl::Milliseconds(5200));
  CHECK(Show(member.Put("k", "v")) == Show(Error::kNoLeader));
}

TEST_CASE("a learner serves Status and serializable ranges") {
  LoneMember member({}, Cluster::kAsLearner);
  RangeRequest request;
  request.set_key("k");
  RangeResponse response;
  CHECK(Show(Get(member, request, &response)) == Show(Error::kNotSupportedForLearner));
  request.set_serializable(true);
  CHECK(Get(member, request, &response).ok());
  // This check comes before the checks of the request.
  CHECK(Show(member.Put("", "")) == Show(Error::kNotSupportedForLearner));
  grpc::ClientContext context;
  StatusResponse status;
  REQUIRE(member.maintenance().Status(&context, {}, &status).ok());
  CHECK(status.islearner());
}

TEST_CASE("a write over the quota fails, a delete succeeds") {
  LoneMember member(Options{.quota_bytes = 1});
  CHECK(Show(member.Put("k", "v")) == Show(Error::kNoSpace));
  CHECK(Show(member.Put("", "")) == Show(Error::kNoSpace));  // Checked before the key.
  CHECK(CallRaw(member.channel(), "/etcdserverpb.KV/DeleteRange", "\x0a\x01k").ok());
  CHECK(CallRaw(member.channel(), "/etcdserverpb.KV/Range", "\x0a\x01k").ok());
  TxnRequest txn;
  txn.add_success()->mutable_request_put()->set_key("k");
  CHECK(Show(CallRaw(member.channel(), "/etcdserverpb.KV/Txn", txn.SerializeAsString())) ==
        Show(Error::kNoSpace));
}

TEST_CASE("bytes that are not a valid request fail with Internal") {
  LoneMember member;
  for (const std::string method : {"Range", "Put", "DeleteRange", "Txn", "Compact"}) {
    const grpc::Status status =
        CallRaw(member.channel(), "/etcdserverpb.KV/" + method, "\xff\xff\xff");
    CHECK(status.error_code() == grpc::StatusCode::INTERNAL);
  }
  const grpc::Status stream = CallRaw(member.channel(), "/etcdserverpb.KV/RangeStream", "\xff");
  CHECK(stream.error_code() == grpc::StatusCode::INTERNAL);
  // The machine could not parse this protobuf group, but the member drops it as an unknown field.
  CHECK(CallRaw(member.channel(), "/etcdserverpb.KV/Put", "\x0a\x01k\x7b\x7c").ok());
  CHECK(member.Put("k", "v").ok());
}

TEST_CASE("a request above the receive limit only fails its own call") {
  LoneMember member;
  const auto put = [](size_t bytes) {
    PutRequest request;
    request.set_key("k");
    request.set_value(std::string(bytes, 'x'));
    return request.SerializeAsString();
  };
  const std::string method = "/etcdserverpb.KV/Put";
  CHECK(CallRaw(member.channel(), method, put(1572000)).ok());
  CHECK(Show(CallRaw(member.channel(), method, put(2000000))) == Show(Error::kRequestTooLarge));
  CHECK(CallRaw(member.channel(), method, put(2200000)).error_code() ==
        grpc::StatusCode::RESOURCE_EXHAUSTED);
  CHECK(CallRaw(member.channel(), method, put(10)).ok());
}

TEST_CASE("authentication is reported as disabled, so clients with a user name continue") {
  LoneMember member;
  const auto stub = etcdserverpb::Auth::NewStub(member.channel());
  {
    grpc::ClientContext context;
    etcdserverpb::AuthenticateRequest request;
    request.set_name("root");
    request.set_password("secret");
    etcdserverpb::AuthenticateResponse response;
    CHECK(Show(stub->Authenticate(&context, request, &response)) == Show(Error::kAuthNotEnabled));
  }
  {
    grpc::ClientContext context;
    etcdserverpb::AuthStatusResponse response;
    REQUIRE(stub->AuthStatus(&context, etcdserverpb::AuthStatusRequest(), &response).ok());
    CHECK_FALSE(response.enabled());
    CHECK(response.authrevision() == 1);
    CHECK(response.header().revision() == 1);
    CHECK(response.header().cluster_id() == LoneMember::kClusterId);
  }
  grpc::ClientContext context;
  etcdserverpb::AuthDisableResponse response;
  CHECK(stub->AuthDisable(&context, etcdserverpb::AuthDisableRequest(), &response).ok());
}

TEST_CASE("an unknown method is refused") {
  LoneMember member;
  CHECK(CallRaw(member.channel(), "/no.such/Method", "").error_code() ==
        grpc::StatusCode::UNIMPLEMENTED);
}

TEST_CASE("a lease reports its TTL, can be renewed, and deletes its keys when revoked") {
  LoneMember member;
  const auto ask = [&](auto function, const auto& request, auto* response) {
    grpc::ClientContext context;
    context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(30));
    return (member.lease().*function)(&context, request, response);
  };
  LeaseGrantRequest grant;
  grant.set_ttl(1000);
  LeaseGrantResponse granted;
  REQUIRE(ask(&etcdserverpb::Lease::Stub::LeaseGrant, grant, &granted).ok());
  CHECK(granted.id() > 0);
  CHECK(granted.ttl() == 1000);
  LeaseGrantResponse another;
  REQUIRE(ask(&etcdserverpb::Lease::Stub::LeaseGrant, grant, &another).ok());
  CHECK(another.id() != granted.id());

  grpc::ClientContext context;
  PutRequest put;
  put.set_key("k");
  put.set_lease(granted.id());
  PutResponse put_response;
  REQUIRE(member.kv().Put(&context, put, &put_response).ok());
  LeaseTimeToLiveRequest left;
  left.set_id(granted.id());
  left.set_keys(true);
  LeaseTimeToLiveResponse told;
  REQUIRE(ask(&etcdserverpb::Lease::Stub::LeaseTimeToLive, left, &told).ok());
  CHECK(told.grantedttl() == 1000);
  CHECK(told.ttl() < 1000);  // As in etcd: whole seconds that are left, so 999 at most.
  CHECK(told.ttl() > 900);
  REQUIRE(told.keys_size() == 1);
  CHECK(told.keys(0) == "k");
  CHECK(told.header().revision() == 2);

  {
    grpc::ClientContext streaming;
    const auto stream = member.lease().LeaseKeepAlive(&streaming);
    LeaseKeepAliveRequest renew;
    LeaseKeepAliveResponse renewed;
    for (int i = 0; i < 3; ++i) {
      renew.set_id(i == 1 ? 12345 : granted.id());
      REQUIRE(stream->Write(renew));
      REQUIRE(stream->Read(&renewed));
      CHECK(renewed.id() == renew.id());
      CHECK(renewed.ttl() == (i == 1 ? 0 : 1000));
    }
    stream->WritesDone();
    CHECK_FALSE(stream->Read(&renewed));
    CHECK(stream->Finish().ok());
  }

  LeaseRevokeRequest revoke;
  revoke.set_id(granted.id());
  LeaseRevokeResponse revoked;
  REQUIRE(ask(&etcdserverpb::Lease::Stub::LeaseRevoke, revoke, &revoked).ok());
  CHECK(revoked.header().revision() == 3);
  CHECK(Show(ask(&etcdserverpb::Lease::Stub::LeaseRevoke, revoke, &revoked)) ==
        Show(Error::kLeaseNotFound));
  RangeResponse none;
  REQUIRE(Get(member, Everything(), &none).ok());
  CHECK(none.count() == 0);
}

TEST_CASE("a lease that is not renewed expires with its keys") {
  LoneMember member({.election_timeout = absl::Milliseconds(100)});
  LeaseGrantRequest grant;
  grant.set_ttl(1);
  grant.set_id(7);
  LeaseGrantResponse granted;
  grpc::ClientContext granting;
  const auto began = std::chrono::steady_clock::now();
  REQUIRE(member.lease().LeaseGrant(&granting, grant, &granted).ok());
  CHECK(granted.ttl() == 1);
  PutRequest put;
  put.set_key("k");
  put.set_lease(7);
  PutResponse put_response;
  grpc::ClientContext putting;
  const grpc::Status there = member.kv().Put(&putting, put, &put_response);
  RangeResponse found;
  do {
    REQUIRE(Get(member, Everything(), &found).ok());
  } while (found.count() > 0);
  if (there.ok()) CHECK(std::chrono::steady_clock::now() - began >= std::chrono::seconds(1));
  do {  // The counters are updated a little later.
  } while (member.metrics().Scrape().find("etcd_debugging_server_lease_expired_total 1") ==
           std::string::npos);
  const std::string page = member.metrics().Scrape();
  CHECK(page.find("etcd_debugging_lease_granted_total 1") != std::string::npos);
  CHECK(page.find("etcd_debugging_lease_revoked_total 1") != std::string::npos);
}

TEST_CASE("a revoke succeeds if another one deletes the rest of its keys") {
  LoneMember member;
  LeaseGrantRequest grant;
  grant.set_ttl(1000);
  grant.set_id(7);
  REQUIRE(
      CallRaw(member.channel(), "/etcdserverpb.Lease/LeaseGrant", grant.SerializeAsString()).ok());
  PutRequest put;
  put.set_value(std::string(size_t{1} << 20, 'v'));
  put.set_lease(7);
  for (int i = 0; i < 40; ++i) {  // More than kLeaseDeletionBytesMax.
    put.set_key(fmt::format("k{}", i));
    REQUIRE(CallRaw(member.channel(), "/etcdserverpb.KV/Put", put.SerializeAsString()).ok());
  }
  // The second revoke deletes the rest, so the first one then finds no lease. If the member gets to
  // the second one late, that one finds no lease and has deleted nothing.
  LeaseRevokeRequest revoke;
  revoke.set_id(7);
  const std::string path = "/etcdserverpb.Lease/LeaseRevoke";
  Http2Client client(member.services().port());
  client.Send(Unary(1, path, revoke.SerializeAsString()) +
              Unary(3, path, revoke.SerializeAsString()));
  CHECK(client.Await(1).Status() == "0");
  CHECK(member.store().applied_state().keys == 0);
}

TEST_CASE("a lease with more keys than one command may delete is revoked") {
  constexpr int kKeys = 40;  // Of a MiB each: more than kLeaseDeletionBytesMax.
  LoneMember member(
      {.election_timeout = absl::Milliseconds(100), .request_bytes_max = size_t{64} << 20});
  const bool revoked = GENERATE(true, false);
  LeaseGrantRequest grant;
  grant.set_ttl(revoked ? 1000 : 2);
  grant.set_id(7);
  LeaseGrantResponse granted;
  grpc::ClientContext granting;
  REQUIRE(member.lease().LeaseGrant(&granting, grant, &granted).ok());
  TxnRequest txn;
  for (int i = 0; i < kKeys; ++i) {
    PutRequest* const put = txn.add_success()->mutable_request_put();
    put->set_key(fmt::format("k{}", i));
    put->set_value(std::string(size_t{1} << 20, 'v'));
    put->set_lease(7);
  }
  TxnResponse attached;
  grpc::ClientContext attaching;
  const grpc::Status there = member.kv().Txn(&attaching, txn, &attached);
  RangeRequest count = Everything();
  count.set_count_only(true);
  RangeResponse found;
  if (revoked) {
    REQUIRE(there.ok());
    LeaseRevokeRequest revoke;
    revoke.set_id(7);
    LeaseRevokeResponse response;
    grpc::ClientContext revoking;
    REQUIRE(member.lease().LeaseRevoke(&revoking, revoke, &response).ok());
    REQUIRE(Get(member, count, &found).ok());
    CHECK(found.count() == 0);
  } else {
    do {
      REQUIRE(Get(member, count, &found).ok());
    } while (found.count() > 0 || member.store().mvcc()->FindLease(7));
  }
  // Two commands, unless the disk was so slow that the lease expired before it had all keys.
  if (there.ok()) CHECK(member.store().applied_state().revision == 4);
}

TEST_CASE("without a leader, or on a learner, lease calls fail") {
  const auto grant = [](LoneMember& member) {
    grpc::ClientContext context;
    context.AddMetadata("hasleader", "true");
    LeaseGrantRequest request;
    request.set_ttl(10);
    LeaseGrantResponse response;
    return member.lease().LeaseGrant(&context, request, &response);
  };
  const auto renew = [](LoneMember& member) {
    grpc::ClientContext context;
    context.AddMetadata("hasleader", "true");
    const auto stream = member.lease().LeaseKeepAlive(&context);
    return stream->Finish();
  };
  LoneMember waiting({}, Cluster::kWithAbsentVoter);
  CHECK(Show(grant(waiting)) == Show(Error::kNoLeader));
  CHECK(Show(renew(waiting)) == Show(Error::kNoLeader));
  LoneMember learner({}, Cluster::kAsLearner);
  CHECK(Show(grant(learner)) == Show(Error::kNotSupportedForLearner));
  CHECK(Show(renew(learner)) == Show(Error::kNotSupportedForLearner));
}

TEST_CASE("the health status is SERVING with a leader, and NOT_SERVING during a shutdown") {
  LoneMember member;
  std::string health;
  for (const std::string service : {"", "etcdserverpb.KV", "etcdserverpb.Watch"}) {
    do {  // The health status is updated shortly after the election.
      REQUIRE(AskHealth(member.channel(), service, &health).ok());
    } while (health != "\x08\x01");
  }
  CHECK(AskHealth(member.channel(), "no.such", &health).error_code() ==
        grpc::StatusCode::NOT_FOUND);
  member.services().Drain();
  do {
    REQUIRE(AskHealth(member.channel(), "", &health).ok());
  } while (health != "\x08\x02");
  CHECK(member.Put("k", "v").ok());  // Still served.
}

TEST_CASE("reflection lists the services") {
  LoneMember member;
  grpc::GenericStub stub(member.channel());
  grpc::ClientContext context;
  grpc::CompletionQueue queue;
  const auto call = stub.PrepareCall(
      &context, "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", &queue);
  void* tag = nullptr;
  bool ok = false;
  call->StartCall(nullptr);
  REQUIRE((queue.Next(&tag, &ok) && ok));
  const std::string list = "\x3a\x01*";  // list_services
  const grpc::Slice slice(list);
  call->WriteLast(grpc::ByteBuffer(&slice, 1), {}, nullptr);
  REQUIRE((queue.Next(&tag, &ok) && ok));
  grpc::ByteBuffer answer;
  call->Read(&answer, nullptr);
  REQUIRE((queue.Next(&tag, &ok) && ok));
  grpc::Slice bytes;
  REQUIRE(answer.DumpToSingleSlice(&bytes).ok());
  const std::string text(reinterpret_cast<const char*>(bytes.begin()), bytes.size());
  for (const char* name : {"etcdserverpb.KV", "etcdserverpb.Lease", "v3lockpb.Lock", "kvd.v1.KV"}) {
    CHECK(text.find(name) != std::string::npos);
  }
  grpc::Status status;
  call->Finish(&status, nullptr);
  queue.Next(&tag, &ok);
}

// Another set of services for a member, which has not been started.
struct SecondServer {
  SecondServer(LoneMember& member, const std::string& url)
      : activity(member.runtime().Uptime()),
        monitor({.runtime = &member.runtime(),
                 .replica = &member.replica(),
                 .store = &member.store(),
                 .metrics = &member.metrics(),
                 .activity = &activity,
                 .now = absl::Now,
                 .slow_tolerance = absl::ZeroDuration()}),
        services({.http = {.listen_urls = {url}}}, {.runtime = &member.runtime(),
                                                    .replica = &member.replica(),
                                                    .store = &member.store(),
                                                    .backend = &member.backend(),
                                                    .metrics = &member.metrics(),
                                                    .activity = &activity,
                                                    .monitor = &monitor}) {}

  Activity activity;
  Monitor monitor;
  Services services;
};

TEST_CASE("a server can stop at any time") {
  LoneMember member;
  for (int i = 0; i < 200; ++i) {
    SecondServer server(member, "http://127.0.0.1:0");
    Services& services = server.services;
    REQUIRE(services.Start().ok());
    for (int turns = 0; turns < i; ++turns)
      std::this_thread::yield();  // A different moment each time.
    services.Stop(absl::ZeroDuration());
  }
  CHECK(member.Put("k", "v").ok());
}

TEST_CASE("a port in use is an error at start") {
  LoneMember first;
  const std::string url = "http://" + first.address();
  SecondServer server(first, url);
  Services& second = server.services;
  const absl::Status status = second.Start();
  CHECK(Describe(status) == "UNAVAILABLE: cannot listen on " + url +
                                ": Address already in use; stop the process that is using this "
                                "port, or choose another port");
  CHECK(first.Put("k", "v").ok());
}

TEST_CASE("invalid listen URLs are an error at start") {
  LoneMember member;
  for (const std::string url :
       {"https://127.0.0.1:0", "127.0.0.1:0", "http://127.0.0.1", "http://:0", "http://a:b:0",
        "http://127.0.0.1:70000", "http://no.such.host.invalid:0"}) {
    CAPTURE(url);
    SecondServer server(member, url);
    Services& services = server.services;
    const absl::Status status = services.Start();
    CHECK(status.code() == absl::StatusCode::kInvalidArgument);
    CHECK(std::string(Message(status)).starts_with("cannot listen on " + url));
  }
}

TEST_CASE("RangeStream returns the result of Range in chunks") {
  LoneMember member;
  for (int i = 0; i < 40; ++i) {
    const std::string value = std::to_string(i * 3 % 40) + std::string(200'000, 'x');
    REQUIRE(member.Put(fmt::format("k{:02}", i * 7 % 40), value).ok());
  }
  RangeRequest request = Everything();
  request.set_sort_target(GENERATE(RangeRequest::KEY, RangeRequest::VALUE, RangeRequest::CREATE));
  request.set_limit(GENERATE(0, 35));
  CAPTURE(request.ShortDebugString());
  RangeResponse whole;
  REQUIRE(Get(member, request, &whole).ok());
  grpc::ClientContext context;
  const auto reader = member.kv().RangeStream(&context, request);
  RangeStreamResponse chunk;
  RangeResponse merged;
  int chunks = 0;
  bool ended = false;
  while (reader->Read(&chunk)) {
    CHECK_FALSE(ended);
    ++chunks;
    CHECK(chunk.ByteSizeLong() < 2'000'000);
    ended = chunk.range_response().has_header();
    if (!ended) CHECK(chunk.range_response().count() == 0);
    merged.MergeFrom(chunk.range_response());
  }
  CHECK(reader->Finish().ok());
  CHECK(ended);
  CHECK(chunks >= 4);
  CHECK(merged.SerializeAsString() == whole.SerializeAsString());
}

TEST_CASE("clients that stop reading a stream hold one page each and do not affect others") {
  LoneMember member;
  for (int i = 0; i < 100; ++i) {
    REQUIRE(member.Put(fmt::format("k{:02}", i), std::string(1'000'000, 'x')).ok());
  }
  struct Stopped {
    grpc::ClientContext context;
    std::unique_ptr<grpc::ClientReader<RangeStreamResponse>> reader;
  };
  const auto client = etcdserverpb::KV::NewStub(member.channel());
  const size_t before = AllocatedBytes();
  std::vector<std::unique_ptr<Stopped>> streams;
  for (int i = 0; i < 20; ++i) {
    auto stream = std::make_unique<Stopped>();
    stream->reader = client->RangeStream(&stream->context, Everything());
    stream->reader->WaitForInitialMetadata();
    streams.push_back(std::move(stream));
  }
  for (int i = 0; i < 20; ++i) REQUIRE(member.Put("other", "value").ok());
  // Twenty copies of the 100 MB would be 2 GB. Pages on both ends of the connection are a few MB
  // each.
  CHECK(AllocatedBytes() < before + (size_t{200} << 20));
  for (const auto& stream : streams) stream->context.TryCancel();
  for (const auto& stream : streams) CHECK_FALSE(stream->reader->Finish().ok());
  CHECK(member.Put("other", "value").ok());
}

TEST_CASE("a deletion that needs too much memory fails and deletes nothing") {
  LoneMember member(Options{.deletion_bytes_max = size_t{4} << 20});
  for (int i = 0; i < 80; ++i) {
    TxnRequest txn;
    for (int j = 0; j < 100; ++j) {
      PutRequest* put = txn.add_success()->mutable_request_put();
      put->set_key(fmt::format("k{:04}", 100 * i + j));
    }
    TxnResponse response;
    grpc::ClientContext context;
    REQUIRE(member.kv().Txn(&context, txn, &response).ok());
  }
  // In a transaction, even root is bound by the limit.
  const auto erase = [&member](const std::string& end) {
    TxnRequest txn;
    DeleteRangeRequest& request = *txn.add_success()->mutable_request_delete_range();
    request.set_key("k");
    request.set_range_end(end);
    TxnResponse response;
    grpc::ClientContext context;
    const grpc::Status status = member.kv().Txn(&context, txn, &response);
    if (!status.ok()) return Show(status);
    return fmt::format("{}", response.responses(0).response_delete_range().deleted());
  };
  CHECK(erase("l").find("delete them in parts") != std::string::npos);
  CHECK(member.store().applied_state().keys == 8000);
  CHECK(erase("k1") == "1000");
}

TEST_CASE("the memory for a deletion follows from its own keys, not from the rest of the store") {
  LoneMember member(Options{.key_bytes_max = SIZE_MAX, .deletion_bytes_max = size_t{4} << 20});
  for (int i = 0; i < 5; ++i) {
    REQUIRE(member.Put(fmt::format("long-key{}{}", i, std::string(200'000, 'x')), "x").ok());
    REQUIRE(member.Put(fmt::format("large-value{}", i), std::string(1'000'000, 'x')).ok());
  }
  TxnRequest txn;
  DeleteRangeRequest& deletion = *txn.add_success()->mutable_request_delete_range();
  const auto erase = [&](const std::string& prefix) {
    deletion.set_key(prefix);
    deletion.set_range_end(prefix + "z");
    return CallRaw(member.channel(), "/etcdserverpb.KV/Txn", txn.SerializeAsString());
  };
  CHECK(erase("long-key").error_code() == grpc::StatusCode::RESOURCE_EXHAUSTED);
  CHECK(erase("large-value").ok());
  CHECK(member.store().applied_state().keys == 5);
}

TEST_CASE("a write whose response would be too large is refused before it is applied") {
  LoneMember member;
  for (int i = 1; i <= 40; ++i) {
    REQUIRE(member.Put(fmt::format("k{}", i), std::string(size_t{1} << 20, 'x')).ok());
  }
  const auto ask = [&member](const std::string& method, auto request, std::string_view text) {
    REQUIRE(google::protobuf::TextFormat::ParseFromString(ExpandRow(text), &request));
    const Revision before = member.store().applied_state().revision;
    const grpc::Status status = CallRaw(member.channel(), method, request.SerializeAsString());
    const bool applied = member.store().applied_state().revision > before;
    return std::pair(status.error_code(), applied);
  };
  const auto txn = [&ask](std::string_view text) {
    return ask("/etcdserverpb.KV/Txn", TxnRequest(), text);
  };
  const std::pair refused(grpc::StatusCode::RESOURCE_EXHAUSTED, false);
  const std::pair answered(grpc::StatusCode::OK, true);
  const std::string put = "success { request_put { key: 'a' } } ";
  const std::string all = "key: 'k' range_end: 'l'";

  CHECK(ask("/etcdserverpb.KV/DeleteRange", DeleteRangeRequest(), all + " prev_kv: true") ==
        refused);
  CHECK(txn("success { request_delete_range { " + all + " prev_kv: true } }") == refused);
  CHECK(txn(put + "success { request_txn { success { request_range { " + all + " } } } }") ==
        refused);
  CHECK(txn(put + "@40{success { request_range { key: 'k1' } } }") == refused);
  CHECK(txn("@40{success { request_put { key: 'k#' prev_kv: true } } }") == refused);

  CHECK(txn(put + "failure { request_range { " + all + " } }") == answered);
  for (const char* less : {"limit: 30", "keys_only: true", "min_mod_revision: 20", "revision: 20",
                           "limit: 30 sort_target: MOD sort_order: DESCEND"}) {
    CAPTURE(less);
    CHECK(txn(fmt::format("{}success {{ request_range {{ {} {} }} }}", put, all, less)) ==
          answered);
  }
  // The check cannot see what the transaction itself writes.
  const std::string large =
      "success { request_put { key: 'b' value: '" + std::string(size_t{1} << 20, 'x') + "' } }";
  CHECK(txn(large + "@40{success { request_range { key: 'b' } } }") ==
        std::pair(grpc::StatusCode::UNKNOWN, true));
  CHECK(txn("success { request_delete_range { " + all + " } } success { request_range { " + all +
            " } }") == answered);
}

TEST_CASE("a write over JSON is refused if its response would exceed the limit for JSON") {
  LoneMember member(Options{.http = {.memory_bytes_max = size_t{32} << 20}});
  for (int i = 0; i < 5; ++i) {
    REQUIRE(member.Put(fmt::format("k{}", i), std::string(size_t{1} << 20, 'x')).ok());
  }
  const auto post = [&member](const std::string& path, const std::string& json) {
    Http2Client client(member.services().port());
    client.Send(
        Headers(
            1, {{":method", "POST"}, {":scheme", "http"}, {":path", path}, {":authority", "kvd"}}) +
        Data(1, json, true));
    return client.Await(1).bytes;
  };
  const std::string all = R"("key": "aw==", "range_end": "bA==")";  // From k to l.
  CHECK(post("/v3/kv/deleterange", "{" + all + R"(, "prev_kv": true})").find(R"("code":8)") !=
        std::string::npos);
  CHECK(post("/v3/kv/txn", R"({"success": [{"request_range": {)" + all + "}}]}")
            .find(R"("code":8)") != std::string::npos);
  CHECK(member.store().applied_state().keys == 5);

  // The check cannot see what the transaction itself writes.
  std::string txn = R"({"success": [{"request_put": {"key": "Yg==", "value": ")" +
                    std::string(40'000, 'A') + R"("}})";
  for (int i = 0; i < 126; ++i) txn += R"(, {"request_range": {"key": "Yg=="}})";
  txn += R"(, {"request_range": {"key": "azA="}}]})";
  CHECK(post("/v3/kv/txn", txn).find(R"("code":2)") != std::string::npos);
  CHECK(member.store().applied_state().keys == 6);
}

TEST_CASE("a response above the size limit fails, but can be streamed") {
  LoneMember member(Options{.range_bytes_max = 1'000'000});
  for (int i = 0; i < 10; ++i) {
    REQUIRE(member.Put(fmt::format("k{}", i), std::string(200'000, 'x')).ok());
  }
  RangeResponse response;
  CHECK(Get(member, Everything(), &response).error_code() == grpc::StatusCode::RESOURCE_EXHAUSTED);
  RangeRequest some = Everything();
  some.set_limit(3);
  REQUIRE(Get(member, some, &response).ok());
  CHECK(response.kvs_size() == 3);
  CHECK(response.count() == 10);
  grpc::ClientContext context;
  const auto reader = member.kv().RangeStream(&context, Everything());
  RangeStreamResponse chunk;
  int keys = 0;
  while (reader->Read(&chunk)) keys += chunk.range_response().kvs_size();
  CHECK(reader->Finish().ok());
  CHECK(keys == 10);

  // To sort, the whole result must be in memory.
  RangeRequest sorted = Everything();
  sorted.set_sort_target(RangeRequest::MOD);
  grpc::ClientContext sorting;
  const auto refused = member.kv().RangeStream(&sorting, sorted);
  CHECK_FALSE(refused->Read(&chunk));
  CHECK(refused->Finish().error_message().starts_with("sorting the range needs more than"));
}

TEST_CASE("without a leader, a write fails by its client's deadline") {
  LoneMember member({}, Cluster::kWithAbsentVoter);
  grpc::ClientContext context;
  context.set_deadline(std::chrono::system_clock::now() + std::chrono::milliseconds(200));
  PutRequest request;
  request.set_key("k");
  PutResponse response;
  const grpc::Status status = member.kv().Put(&context, request, &response);
  // Either the client's deadline comes first, or the server's response that nothing was appended.
  CHECK((status.error_code() == grpc::StatusCode::DEADLINE_EXCEEDED ||
         Show(status) == Show(Error::kNoLeader)));
}

TEST_CASE("HashKV hashes a revision, and changes with the data") {
  LoneMember member;
  REQUIRE(member.Put("a", "1").ok());
  const auto hash = [&](int64_t revision) {
    grpc::ClientContext context;
    HashKVRequest request;
    request.set_revision(revision);
    HashKVResponse response;
    REQUIRE(member.maintenance().HashKV(&context, request, &response).ok());
    return response;
  };
  const HashKVResponse first = hash(0);
  CHECK(first.hash_revision() == 2);
  CHECK(first.header().revision() == 2);
  CHECK(first.header().member_id() == LoneMember::kId);
  REQUIRE(member.Put("a", "2").ok());
  CHECK(hash(0).hash() != first.hash());
  CHECK(hash(2).hash() == first.hash());
}

TEST_CASE("an unknown alarm action is an error") {
  LoneMember member;
  CHECK(CallRaw(member.channel(), "/etcdserverpb.Maintenance/Alarm", "\x08\x09").error_code() ==
        grpc::StatusCode::INVALID_ARGUMENT);
}

TEST_CASE("Status reports alarms and a downgrade") {
  LoneMember member;
  AlarmRequest alarm;
  alarm.set_action(AlarmRequest::ACTIVATE);
  alarm.set_alarm(NOSPACE);
  alarm.set_memberid(7);
  DowngradeRequest downgrade;
  downgrade.set_action(DowngradeRequest::ENABLE);
  downgrade.set_version("3.6");
  REQUIRE(
      CallRaw(member.channel(), "/etcdserverpb.Maintenance/Alarm", alarm.SerializeAsString()).ok());
  REQUIRE(CallRaw(member.channel(), "/etcdserverpb.Maintenance/Downgrade",
                  downgrade.SerializeAsString())
              .ok());
  grpc::ClientContext context;
  StatusResponse status;
  REQUIRE(member.maintenance().Status(&context, StatusRequest(), &status).ok());
  REQUIRE(status.errors_size() == 1);
  CHECK(status.errors(0) == "memberID:7 alarm:NOSPACE");
  CHECK(status.downgradeinfo().enabled());
  CHECK(status.downgradeinfo().targetversion() == "3.6.0");
  // Nothing else changes: clients still see the current version.
  CHECK(status.storageversion() == "3.7.0");
  CHECK(CallRaw(member.channel(), "/etcdserverpb.Maintenance/Downgrade",
                downgrade.SerializeAsString())
            .error_message() == "etcdserver: cluster has a downgrade job in progress");
}

TEST_CASE("an exhausted quota raises an alarm, which stays until it is disarmed") {
  Options options;
  options.quota_bytes = 16 << 20;
  LoneMember member(options);
  const std::string large(1'100'000, 'x');
  std::string answer = "OK";
  int puts = 0;
  while (answer == "OK" && ++puts < 20) answer = Show(member.Put(fmt::format("{}", puts), large));
  CHECK(answer == Show(Error::kNoSpace));
  CHECK(member.store().maintenance()->alarms().size() == 1);
  CHECK(HasAlarm(*member.store().maintenance(), NOSPACE, LoneMember::kId));
  // This put would fit into the quota.
  CHECK(Show(member.Put("small", "v")) == Show(Error::kNoSpace));
  AlarmRequest disarm;
  disarm.set_action(AlarmRequest::DEACTIVATE);
  disarm.set_alarm(NOSPACE);
  disarm.set_memberid(LoneMember::kId);
  REQUIRE(CallRaw(member.channel(), "/etcdserverpb.Maintenance/Alarm", disarm.SerializeAsString())
              .ok());
  CHECK(member.Put("small", "v").ok());
}

TEST_CASE("a shutdown under load keeps each acknowledged write, and ends all calls") {
  LoneMember member;
  std::atomic<bool> stopping = false;
  std::atomic<int> good = 0;
  std::vector<std::thread> clients;
  std::vector<std::string> odd(8);
  for (size_t i = 0; i < odd.size(); ++i) {
    clients.emplace_back([&, i] {
      for (int n = 0;; ++n) {
        const grpc::Status status = member.Put(fmt::format("{}/{}", i, n), "v");
        if (status.ok()) {
          ++good;
          continue;
        }
        // The transport refuses or cancels a call that comes too late.
        if (!stopping || (status.error_code() != grpc::StatusCode::UNAVAILABLE &&
                          status.error_code() != grpc::StatusCode::CANCELLED)) {
          odd[i] = Show(status);
        }
        return;
      }
    });
  }
  while (good < 200) std::this_thread::yield();
  stopping = true;
  member.services().Stop(absl::Seconds(10));
  for (std::thread& client : clients) client.join();
  for (const std::string& status : odd) CHECK(status == "");
  // Every acknowledged put exists, and each has its own revision.
  CHECK(member.store().applied_state().keys >= good);
  CHECK(member.store().applied_state().revision == 1 + member.store().applied_state().keys);
}

TEST_CASE("a shutdown ends LeaseKeepAlive streams") {
  LoneMember member;
  LeaseGrantRequest grant;
  grant.set_ttl(60);
  LeaseGrantResponse granted;
  grpc::ClientContext granting;
  REQUIRE(member.lease().LeaseGrant(&granting, grant, &granted).ok());
  grpc::ClientContext context;
  const auto stream = member.lease().LeaseKeepAlive(&context);
  LeaseKeepAliveRequest request;
  request.set_id(granted.id());
  REQUIRE(stream->Write(request));
  LeaseKeepAliveResponse response;
  REQUIRE(stream->Read(&response));
  CHECK(response.ttl() == 60);
  // On another thread, because gRPC reads its socket only during a call. The member closes the
  // socket a second after the status.
  const std::jthread stopping([&member] { member.services().Stop(absl::Hours(1)); });
  CHECK_FALSE(stream->Read(&response));
  CHECK(Show(stream->Finish()) == Show(Error::kStopped));
}

TEST_CASE("a shutdown does not wait for a client that does not read") {
  LoneMember member;
  for (int i = 0; i < 20; ++i) {
    REQUIRE(member.Put(fmt::format("k{:02}", i), std::string(1'000'000, 'x')).ok());
  }
  grpc::ClientContext context;
  const auto reader = member.kv().RangeStream(&context, Everything());
  reader->WaitForInitialMetadata();
  member.services().Stop(absl::Milliseconds(100));
  RangeStreamResponse chunk;
  while (reader->Read(&chunk)) {
  }
  CHECK_FALSE(reader->Finish().ok());
}

}  // namespace kv::api
