// The Kubernetes client against fake API servers on loopback, some of which fail.
#include <fmt/format.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <future>
#include <map>
#include <mutex>
#include <nlohmann/json.hpp>
#include <thread>

#include "base/runtime/thread_runtime.h"
#include "base/status.h"
#include "server/member/kube/api_client.h"
#include "server/member/kube/desired.h"
#include "server/member/kube/marker.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/member/kube/fake_http_server.h"

namespace kv::kube {
namespace {

using cluster::BootstrapMarker;
using cluster::DesiredCount;
using test::FakeHttpServer;
using Exchange = FakeHttpServer::Exchange;
using Kind = DesiredCount::Kind;

void WriteText(const std::string& path, std::string_view text) { std::ofstream(path) << text; }

// A self-signed certificate for 127.0.0.1 and its key.
void MakeCertificate(const std::string& certificate, const std::string& key) {
  EVP_PKEY* pair = EVP_EC_gen("P-256");
  X509* x509 = X509_new();
  ASN1_INTEGER_set(X509_get_serialNumber(x509), 1);
  X509_set_version(x509, 2);
  X509_gmtime_adj(X509_getm_notBefore(x509), -3600);
  X509_gmtime_adj(X509_getm_notAfter(x509), 3600);
  X509_set_pubkey(x509, pair);
  X509_NAME* name = X509_get_subject_name(x509);
  X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC,
                             reinterpret_cast<const unsigned char*>("test"), -1, -1, 0);
  X509_set_issuer_name(x509, name);
  for (const auto& [nid, value] : std::map<int, const char*>{{NID_subject_alt_name, "IP:127.0.0.1"},
                                                             {NID_basic_constraints, "CA:TRUE"}}) {
    X509_EXTENSION* extension = X509V3_EXT_conf_nid(nullptr, nullptr, nid, value);
    X509_add_ext(x509, extension, -1);
    X509_EXTENSION_free(extension);
  }
  X509_sign(x509, pair, EVP_sha256());
  FILE* out = std::fopen(certificate.c_str(), "w");
  PEM_write_X509(out, x509);
  std::fclose(out);
  out = std::fopen(key.c_str(), "w");
  PEM_write_PrivateKey(out, pair, nullptr, nullptr, 0, nullptr, nullptr);
  std::fclose(out);
  X509_free(x509);
  EVP_PKEY_free(pair);
}

struct Pod {
  Pod() { WriteText(folder.path("token"), "secret\n"); }
  ApiClientOptions Options(std::string url, absl::Duration timeout = absl::Seconds(60)) const {
    return {.url = std::move(url),
            .ca_file = folder.path("ca.crt"),
            .token_file = folder.path("token"),
            .timeout = timeout};
  }
  test::TemporaryDirectory folder;
  ThreadRuntime runtime;
};

struct Client {
  Client(Pod& pod, const std::string& url, absl::Duration timeout = absl::Seconds(60))
      : worker(&pod.runtime), api(&worker, pod.Options(url, timeout)) {}
  ~Client() { worker.Stop(); }

  absl::StatusOr<ApiResponse> Get(const std::string& path) {
    std::promise<absl::StatusOr<ApiResponse>> answer;
    api.Get(path, [&answer](absl::StatusOr<ApiResponse> got) { answer.set_value(std::move(got)); });
    return answer.get_future().get();
  }
  absl::StatusOr<BootstrapMarker> Read() {
    std::promise<absl::StatusOr<BootstrapMarker>> got;
    marker.Read([&got](absl::StatusOr<BootstrapMarker> read) { got.set_value(std::move(read)); });
    return got.get_future().get();
  }
  absl::Status Write(const BootstrapMarker& value) {
    std::promise<absl::Status> got;
    marker.Write(value, [&got](absl::Status written) { got.set_value(std::move(written)); });
    return got.get_future().get();
  }

  Worker worker;
  ApiClient api;
  ConfigMapMarker marker{&api, {.name_space = "prod", .name = "kvd-cluster"}};
};

void Hang(Exchange& exchange) { exchange.Read(exchange.body); }

TEST_CASE("the API server's address comes from the pod's environment") {
  std::map<std::string, std::string> set;
  const auto environment = [&set](const char* name) { return set[name]; };
  CHECK(Message(InClusterOptions(environment).status()).find("not running in a pod") !=
        std::string::npos);
  set = {{"KUBERNETES_SERVICE_HOST", "10.0.0.1"}, {"KUBERNETES_SERVICE_PORT", "443"}};
  CHECK(InClusterOptions(environment)->url == "https://10.0.0.1:443");
  set["KUBERNETES_SERVICE_HOST"] = "fd00::1";
  CHECK(InClusterOptions(environment)->url == "https://[fd00::1]:443");
}

TEST_CASE("only data in an emptyDir volume counts as ephemeral") {
  const auto is_ephemeral = [](const std::string& mounts, const std::string& claims = "[]") {
    const std::string volumes = R"([{"name": "scratch", "emptyDir": {}},
        {"name": "host", "hostPath": {"path": "/srv"}},
        {"name": "claim", "persistentVolumeClaim": {"claimName": "kvd"}}])";
    return KeepsDataInEmptyDir(R"({"spec": {"volumeClaimTemplates": )" + claims +
                                   R"(, "template": {"spec": {"volumes": )" + volumes +
                                   R"(, "containers": [{}, {"volumeMounts": [)" + mounts +
                                   "]}]}}}}",
                               "/var/lib/kvd/data");
  };
  const auto mount = [](const std::string& name, const std::string& path) {
    return R"({"name": ")" + name + R"(", "mountPath": ")" + path + R"("})";
  };
  const std::string scratch = mount("scratch", "/var/lib/kvd");
  CHECK(is_ephemeral(scratch));
  CHECK(is_ephemeral(mount("scratch", "/var/lib/kvd/data/")));
  CHECK(is_ephemeral(scratch + "," + mount("claim", "/var/lib/kvd/database")));
  CHECK_FALSE(is_ephemeral(scratch, R"([{"metadata": {"name": "scratch"}}])"));
  CHECK_FALSE(is_ephemeral(mount("scratch", "/tmp")));
  CHECK_FALSE(is_ephemeral(mount("scratch", "/var/lib/kvd/data/tmp")));
  CHECK_FALSE(is_ephemeral(mount("host", "/var/lib/kvd")));
  CHECK_FALSE(is_ephemeral(scratch + "," + mount("claim", "/var/lib/kvd/data")));
  CHECK_FALSE(is_ephemeral(scratch + "," + mount("claim", "/var/lib/kvd/data/member")));
  CHECK_FALSE(KeepsDataInEmptyDir(R"({"spec": {"replicas": 3}})", "/var/lib/kvd/data"));
  CHECK_FALSE(KeepsDataInEmptyDir("<html>", "/var/lib/kvd/data"));
}

TEST_CASE("each request carries the current token") {
  const FakeHttpServer server([](Exchange& one) { one.Respond(200, one.Header("Authorization")); });
  Pod pod;
  Client client(pod, server.url());
  CHECK(client.Get("/who")->body == "Bearer secret");
  WriteText(pod.folder.path("token"), "fresh");
  CHECK(client.Get("/who")->body == "Bearer fresh");
  std::filesystem::remove(pod.folder.path("token"));
  CHECK(Message(client.Get("/who").status()).find("cannot read the token") != std::string::npos);
}

TEST_CASE("the token goes to no proxy, to no target of a redirect, and over no other protocol") {
  const FakeHttpServer other([](Exchange& one) { one.Respond(200, "stolen"); });
  const FakeHttpServer server(
      [&other](Exchange& one) { one.Respond(302, "", "Location: " + other.url() + "/\r\n"); });
  Pod pod;
  setenv("http_proxy", other.url().c_str(), 1);
  unsetenv("no_proxy");
  unsetenv("NO_PROXY");
  CHECK(Client(pod, server.url()).Get("/x")->code == 302);
  CHECK_FALSE(Client(pod, "file://").Get(pod.folder.path("token")).ok());
}

TEST_CASE("a server without a certificate of the cluster's CA is rejected") {
  Pod pod;
  const std::string key = pod.folder.path("key");
  MakeCertificate(pod.folder.path("ca.crt"), key);
  const FakeHttpServer server([](Exchange& one) { one.Respond(200, "yes"); },
                              pod.folder.path("ca.crt"), key);
  const absl::StatusOr<ApiResponse> answer = Client(pod, server.url()).Get("/x");
  INFO(Message(answer.status()));
  REQUIRE(answer.ok());
  CHECK(answer->body == "yes");
  MakeCertificate(pod.folder.path("ca.crt"), key);  // Another CA.
  CHECK_FALSE(Client(pod, server.url()).Get("/x").ok());
}

TEST_CASE("a server that refuses, hangs or sends slowly causes an error within the timeout") {
  const auto trickle = [](Exchange& one) {
    one.Write("HTTP/1.1 200 OK\r\n\r\n");
    while (one.Write(" ")) std::this_thread::yield();
  };
  Pod pod;
  std::string url;
  for (const FakeHttpServer::Handler& handler : {FakeHttpServer::Handler(Hang), {trickle}}) {
    const FakeHttpServer server(handler);
    url = server.url();
    const absl::StatusOr<ApiResponse> answer = Client(pod, url, absl::Milliseconds(300)).Get("/x");
    CHECK(Message(answer.status()).find("the API server at") != std::string::npos);
  }
  CHECK_FALSE(Client(pod, url).Get("/x").ok());
}

TEST_CASE("a response that is too large is an error") {
  const FakeHttpServer server([](Exchange& one) { one.Respond(200, std::string(5 << 20, 'x')); });
  Pod pod;
  const absl::StatusOr<ApiResponse> answer = Client(pod, server.url()).Get("/x");
  CHECK(Message(answer.status()).find("larger than 4194304 bytes") != std::string::npos);
}

TEST_CASE("a shutdown aborts the current request without a callback") {
  std::promise<void> asked;
  const FakeHttpServer server([&asked](Exchange& one) {
    asked.set_value();
    Hang(one);
  });
  Pod pod;
  bool called = false;
  Client client(pod, server.url(), absl::Hours(24));
  client.api.Get("/x", [&called](const auto&) { called = true; });
  asked.get_future().get();
  client.worker.Stop();
  CHECK_FALSE(called);
}

TEST_CASE("responses for a StatefulSet become a desired count") {
  const auto read = [](int code, std::string body) {
    return ReadStatefulSet(ApiResponse{.code = code, .body = std::move(body)});
  };
  CHECK(read(200, R"({"metadata":{},"spec":{"replicas":3}})") ==
        DesiredCount{.kind = Kind::kCount, .count = 3});
  CHECK(read(200, R"({"spec":{"replicas":0}})") == DesiredCount{.kind = Kind::kCount});
  CHECK(read(200, R"({"spec":{"replicas":2,"ordinals":{"start":5}}})") ==
        DesiredCount{.kind = Kind::kCount, .count = 2, .first = 5});
  // The response still has the old count while the StatefulSet is being deleted.
  CHECK(read(200, R"({"metadata":{"deletionTimestamp":"x"},"spec":{"replicas":3}})").kind ==
        Kind::kEnding);
  CHECK(read(404, R"({"message":"not found"})").kind == Kind::kEnding);
  CHECK(read(401, "").kind == Kind::kDenied);
  CHECK(read(403, R"({"message":"no"})") ==
        DesiredCount{.kind = Kind::kDenied, .reason = "HTTP 403: no"});
  for (const int code : {500, 503, 429, 302}) CHECK(read(code, "").kind == Kind::kUnknown);
  for (const char* body : {"", "[]", "3", "{}", R"({"spec":{}})", R"({"spec":{"replicas":-1}})",
                           R"({"spec":{"replicas":"3"}})", R"({"spec":{"replicas":100000}})",
                           R"({"spec":{"replicas":1.5}})", "{\"spec\":"}) {
    INFO(body);
    CHECK(read(200, body).kind == Kind::kUnknown);
  }
  CHECK(ReadStatefulSet(MakeStatus(absl::StatusCode::kUnavailable, "why")) ==
        DesiredCount{.kind = Kind::kUnknown, .reason = "why"});
}

TEST_CASE("a file without a valid number makes the desired count unknown") {
  Pod pod;
  const std::string path = pod.folder.path("replicas");
  ReplicasFile file(&pod.runtime, path);
  const auto read = [&file] {
    std::promise<DesiredCount> count;
    file.Read([&count](DesiredCount got) { count.set_value(std::move(got)); });
    return count.get_future().get();
  };
  CHECK(read() == DesiredCount{.kind = Kind::kUnknown, .reason = "cannot read " + path});
  WriteText(path, "5\n");
  CHECK(read() == DesiredCount{.kind = Kind::kCount, .count = 5});
  for (const char* text : {"", "x", "-1", "3 4", "99999"}) {
    WriteText(path, text);
    CHECK(read().kind == Kind::kUnknown);
  }
}

// A fake API server with one ConfigMap. It rejects a patch that has an old resourceVersion.
class ConfigMapServer {
 public:
  std::string url() const { return server_.url(); }
  void SetData(nlohmann::json data) {
    const std::lock_guard lock(mutex_);
    object_["data"] = std::move(data);
  }

  std::atomic<int> code = 200;

 private:
  void Serve(const Exchange& one) {
    const std::lock_guard lock(mutex_);
    if (one.head.find(" /api/v1/namespaces/prod/configmaps/kvd-cluster ") == std::string::npos) {
      return one.Respond(404, "");
    }
    if (one.head.starts_with("PATCH ")) {
      if (one.Header("Content-Type") != "application/merge-patch+json") return one.Respond(415, "");
      const nlohmann::json patch = nlohmann::json::parse(one.body);
      if (patch["metadata"]["resourceVersion"] != object_["metadata"]["resourceVersion"]) {
        return one.Respond(409, "");
      }
      object_.merge_patch(patch);
      object_["metadata"]["resourceVersion"] = fmt::format("{}", ++version_);
    }
    one.Respond(code, object_.dump());
  }

  std::mutex mutex_;
  nlohmann::json object_ = {{"metadata", {{"resourceVersion", "1"}}}};
  int version_ = 1;
  FakeHttpServer server_{[this](Exchange& one) { Serve(one); }};
};

TEST_CASE("a write of the marker fails if another process changed it") {
  Pod pod;
  ConfigMapServer server;
  Client one(pod, server.url());
  const BootstrapMarker blank = *one.Read();
  CHECK(blank ==
        BootstrapMarker{.phase = BootstrapMarker::Phase::kNone, .cluster_id = 0, .version = "1"});
  const BootstrapMarker forming{
      .phase = BootstrapMarker::Phase::kForming, .cluster_id = 0xfedcba9876543210, .version = "1"};
  REQUIRE(one.Write(forming).ok());
  CHECK(one.Write(forming).code() == absl::StatusCode::kAborted);
  BootstrapMarker now = *one.Read();
  CHECK(now.phase == BootstrapMarker::Phase::kForming);
  CHECK(now.cluster_id == 0xfedcba9876543210);
  now.phase = BootstrapMarker::Phase::kFormed;
  REQUIRE(one.Write(now).ok());
  CHECK(one.Read()->phase == BootstrapMarker::Phase::kFormed);
}

TEST_CASE("a missing or invalid marker is an error with a next step") {
  Pod pod;
  ConfigMapServer server;
  Client one(pod, server.url());
  server.SetData({{"clusterId", "xyz"}, {"phase", "formed"}});
  CHECK(one.Read().status().code() == absl::StatusCode::kDataLoss);
  server.SetData({{"clusterId", "1"}, {"phase", "done"}});
  CHECK(one.Read().status().code() == absl::StatusCode::kDataLoss);
  server.SetData({{"clusterId", "1"}});
  CHECK(one.Read().status().code() == absl::StatusCode::kDataLoss);
  CHECK(Message(one.Read().status()).find("restore the old values") != std::string::npos);
  server.code = 404;
  CHECK(one.Read().status().code() == absl::StatusCode::kNotFound);
  CHECK(Message(one.Read().status()).find("kubectl create configmap -n prod kvd-cluster") !=
        std::string::npos);
  server.code = 403;
  CHECK(one.Read().status().code() == absl::StatusCode::kUnavailable);
}

}  // namespace
}  // namespace kv::kube
