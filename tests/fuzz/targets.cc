#include "tests/fuzz/targets.h"

#include <poll.h>
#include <rocksdb/env.h>
#include <spdlog/spdlog.h>
#include <sys/socket.h>
#include <sys/un.h>

#include <array>
#include <cstdlib>
#include <future>

#include "base/check.h"
#include "base/descriptor.h"
#include "base/fnv.h"
#include "base/runtime/thread_runtime.h"
#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "proto/value_text.h"
#include "server/api/auth/tokens.h"
#include "server/api/auth/users_file.h"
#include "server/api/services/services.h"
#include "server/app/config/config.h"
#include "server/app/config/values.h"
#include "server/member/cluster/hello.h"
#include "server/member/cluster/join.h"
#include "server/member/node.h"
#include "server/net/http/websocket.h"
#include "server/net/tls/stream.h"
#include "server/ops/monitor/monitor.h"
#include "server/replica/forward.h"
#include "server/replica/peer_codec.h"
#include "server/replica/peers/grpc_stream.h"
#include "storage/backup/plan.h"
#include "storage/disk/files.h"
#include "storage/etcd/bolt.h"
#include "storage/etcd/import.h"
#include "storage/snapshot/snapshot_file.h"
#include "tests/support/memory_store.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/replica/no_network.h"

namespace kv::test {
namespace {

// A cluster of one. It has no network, so it calls nobody, whatever the requests say.
class FuzzedMember final : private ProcessHooks {
 public:
  FuzzedMember() : node_(runtime_, network_, rocksdb::Env::Default(), *this, MakeConfig()) {
    spdlog::set_level(spdlog::level::off);
    std::promise<absl::Status> started;
    node_.Start([&started](absl::Status status) { started.set_value(std::move(status)); });
    KV_CHECK(started.get_future().get().ok(), "the member does not start");
    api::Options options{.http = {.listen_urls = {"unix://" + socket_path_}}};
    options.auth.bcrypt_cost = 4;
    api::Services::Parts parts{&runtime_, &node_.replica(), &node_.store(), &node_.backend(),
                               &metrics_};
    parts.leases = &node_.leases();
    parts.activity = &activity_;
    parts.monitor =
        &monitor_.emplace(api::Monitor::Parts{.runtime = &runtime_,
                                              .replica = &node_.replica(),
                                              .store = &node_.store(),
                                              .metrics = &metrics_,
                                              .activity = &activity_,
                                              .now = auth::CoarseNow,
                                              .slow_tolerance = options.slow_tolerance});
    const auto refuse = [](auto done) { std::move(done)(absl::UnavailableError("not a process")); };
    parts.admin = {.node_status = refuse,
                   .recovery_facts = [refuse](const auto&, auto done) { refuse(std::move(done)); },
                   .forget = [refuse](uint64_t, auto done) { refuse(std::move(done)); }};
    services_.emplace(options, parts);
    KV_CHECK(services_->Start().ok(), "the client port does not open");
    Propose(RaiseClusterVersion(kMaxClusterVersion));  // Waits until the member is the leader.
  }
  ~FuzzedMember() override {
    services_->Stop(absl::ZeroDuration());
    std::promise<void> stopped;
    node_.Stop(absl::ZeroDuration(), [&stopped] { stopped.set_value(); });
    stopped.get_future().wait();
  }

  Descriptor Connect() const {
    Descriptor connection(socket(AF_UNIX, SOCK_STREAM, 0));
    sockaddr_un address{.sun_family = AF_UNIX, .sun_path = {}};
    socket_path_.copy(address.sun_path, sizeof address.sun_path - 1);
    KV_CHECK(connect(connection.get(), reinterpret_cast<sockaddr*>(&address), sizeof address) == 0,
             "the client port refuses connections");
    return connection;
  }
  void Propose(std::string command) {
    std::promise<ReplicaError> applied;
    node_.replica().Propose(
        std::move(command), absl::Minutes(1),
        [&applied](const ProposalResult& result) { applied.set_value(result.error); });
    KV_CHECK(applied.get_future().get() == ReplicaError::kNone, "a command was not applied");
  }
  KvStateMachine& machine() { return node_.machine(); }

 private:
  void Log(LineLevel, std::string_view) override {}
  void Fatal(std::string_view message) override { KV_CHECK(false, message); }

  NodeConfig MakeConfig() const {
    NodeConfig config;
    config.storage.data_dir = directory_.path() + "/data";
    config.member.peer_urls = {"http://127.0.0.1:1"};
    config.member.initial_cluster = {
        {.name = config.member.name, .peer_urls = config.member.peer_urls}};
    config.storage.command_fields_max = 100;
    return config;
  }

  const TemporaryDirectory directory_;
  const std::string socket_path_ = directory_.path() + "/socket";
  ThreadRuntime runtime_;
  api::Metrics metrics_;
  NoNetwork network_;
  Node node_;
  api::Activity activity_{runtime_.Uptime()};
  std::optional<api::Monitor> monitor_;
  std::optional<api::Services> services_;
};

std::unique_ptr<FuzzedMember> member;

// A new one from time to time, because alarms and users keep requests from most of the code.
FuzzedMember& Member() {
  static int uses = 0;
  if (member == nullptr || ++uses % 2000 == 0) member = std::make_unique<FuzzedMember>();
  // Only now, so that the member stops before the libraries that it has initialized.
  [[maybe_unused]] static const int registered = std::atexit(EndFuzzTargets);
  return *member;
}

// Empty at the end of the connection, or after this time without input.
std::string ReadSome(const Descriptor& connection, int milliseconds) {
  pollfd readable{connection.get(), POLLIN, 0};
  std::array<char, 16 << 10> bytes;
  if (poll(&readable, 1, milliseconds) != 1) return {};
  const ssize_t got = recv(connection.get(), bytes.data(), bytes.size(), 0);
  return {bytes.data(), static_cast<size_t>(std::max<ssize_t>(got, 0))};
}

// The bytes of a connection to the client port: HTTP/2 or HTTP/1.
void Frames(std::string_view input) {
  const Descriptor connection = Member().Connect();
  send(connection.get(), input.data(), input.size(), MSG_NOSIGNAL);
  ReadSome(connection, 1);
  shutdown(connection.get(), SHUT_WR);
  while (!ReadSome(connection, 20).empty()) continue;
}

// The path of a method, a newline, and its request.
void Requests(std::string_view input) {
  const size_t newline = input.find('\n');
  if (newline == 0 || newline == std::string_view::npos) return;
  const Descriptor connection = Member().Connect();
  GrpcStream call(input.substr(0, newline), 1 << 20);
  call.Send(std::string(input.substr(newline + 1)));
  call.Close(absl::OkStatus());
  while (!call.closed() && !call.Take()) {
    const std::string output = call.Output(1 << 20);
    send(connection.get(), output.data(), output.size(), MSG_NOSIGNAL);
    const std::string received = ReadSome(connection, 20);
    if (received.empty() || !call.Receive(received).ok()) return;
  }
}

// A command that another member forwards.
void Commands(std::string_view input) {
  FuzzedMember& leader = Member();
  if (leader.machine().CheckCommand(input).ok()) leader.Propose(std::string(input));
}

// The bytes of a connection between members, or one of its messages.
void Peers(std::string_view input) {
  for (const std::string_view method : {GrpcStream::kCallee, std::string_view("/a/b")}) {
    GrpcStream stream(method, 1 << 10);
    stream.Output(1 << 16);
    if (!stream.Receive(input).ok()) continue;
    while (stream.Take()) stream.Output(1 << 16);
  }
  namespace pb = kvd::internal;
  CountFields(input, *pb::EnvelopeBatch::descriptor(), 100);
  if (const auto message = ParseMessage<pb::Envelope>(input)) DecodeEnvelope(*message);
  if (const auto message = ParseMessage<pb::ChangeMembersRequest>(input)) DecodeChange(*message);
  if (const auto message = ParseMessage<pb::ChangeMembersResponse>(input)) DecodeResult(*message);
  const auto each = [input](auto... decode) { (static_cast<void>(decode(input)), ...); };
  each(cluster::DecodeHello, cluster::DecodeHelloResponse, cluster::DecodeRecordRequest,
       cluster::DecodeVerdict, cluster::DecodeJoinRequest, cluster::DecodeJoinAnswer,
       DecodeProposalResults, DecodeMemberRecord, raft::DecodeMembers, DecodeUsers,
       DecodeTokenExpiries);
}

// A backup file; and the manifest and files of one, because a fuzzer cannot guess checksums.
void Backups(std::string_view input) {
  std::string header(36, '\1');
  const size_t cut = std::min(input.find('\n'), input.size());
  PutBytes(header,
           EncodeRecord({.kind = "kvd snapshot", .body = std::string(input.substr(0, cut))}));
  std::string framed =
      EncodeRecord({.kind = "kvd backup", .body = header}).append(input.substr(cut));
  framed.append(SnapshotFilePadding(framed.size()) + Sha256::kBytes, '\0');
  const std::unique_ptr<rocksdb::Env> env(rocksdb::NewMemEnv(rocksdb::Env::Default()));
  for (const std::string_view file : {input, std::string_view(framed)}) {
    KV_CHECK(rocksdb::WriteStringToFile(env.get(), file, "/backup").ok(), "cannot write to memory");
    ReadSnapshotFile(env.get(), "/backup", CheckSha256::kNo, "/target").IgnoreError();
  }
}

// A file of etcd. A fuzzer cannot guess the checksum of a meta page, so the first one is corrected.
void EtcdFiles(std::string_view input) {
  std::string file(input);
  if (file.size() >= 80) file.replace(72, 8, EncodeU64(Fnv1a(file.substr(16, 56))));
  file.append(SnapshotFilePadding(file.size()), '\0');
  const std::unique_ptr<rocksdb::Env> env(rocksdb::NewMemEnv(rocksdb::Env::Default()));
  KV_CHECK(rocksdb::WriteStringToFile(env.get(), file, "/db").ok(), "cannot write to memory");
  const SnapshotExtractor read = OpenSnapshotFile(env.get(), "/db");
  if (!read({}).ok()) return;
  const absl::Status imported = read("/target").status();
  KV_CHECK(imported.ok(), "a verified file cannot be imported: " + Describe(imported));
}

// The names of the objects of a continuous backup, one per line, and also the content of each.
void Archives(std::string_view input) {
  for (std::string_view rest = input; backup::TakeEntry(rest);) continue;
  backup::BaseManifest::Decode(input);
  MemoryStore store;
  const backup::Repository repository(&store, 1, {});
  store.objects["0000000000000001/head"] = input;
  if (const auto head = backup::BackupHead::Decode(input))
    repository.WriteHead(*head).IgnoreError();
  for (const std::string& name : Split(input.substr(0, 2000), '\n')) {
    repository.Put(name, std::string(input)).IgnoreError();
  }
  repository.ListVerifications().IgnoreError();
  for (const backup::Target& target :
       {backup::Target(), {.time = absl::FromUnixSeconds(5)}, {.revision = 5}}) {
    backup::Planner::Open(repository)->Choose(target).IgnoreError();
  }
}

// Arguments, one per line, and also the content of every file.
void Settings(std::string_view input) {
  ConfigSources sources;
  sources.read_file = [input](const std::string&) { return std::string(input); };
  for (const auto& arguments : {Split(input, '\n'), {"--config-file=f"}}) {
    sources.arguments = arguments;
    absl::StatusOr<CommandLine> line = LoadConfig(sources);
    const StoredMembers stored{.restored = std::string(input)};
    if (line.ok() && !line->print) CompleteConfig(sources, stored, line->config).IgnoreError();
  }
  auth::ReadUsersFile({.users_file = "f"}, {.read_file = sources.read_file}).IgnoreError();
}

// A handshake at the peer port, a token, or a file with keys. None may be accepted as genuine.
void Credentials(std::string_view input) {
  static const auto context =
      tls::Context::Make({}, {}, {.secret = {"secret", NewSecretKey()}}).value();
  static const auto keys =
      auth::JwtKeys::FromKeySet(R"({"keys": [{"kty": "RSA", "alg": "RS256", "e": "AQAB", "n": ")" +
                                std::string(344, 'x') + "\"}]}")
          .value();
  const std::string text(input);
  ParsePeerSecret(text).IgnoreError();
  auth::JwtKeys::FromKeySet(text).IgnoreError();
  auth::TokenProvider::RevisionOf(text);
  KV_CHECK(!keys.Verify(text), "a forged token was accepted");
  tls::Stream stream(context, {});
  KV_CHECK(!stream.Handshake(input).ok() || !stream.established(), "a stranger was accepted");
}

// The frames of a client must mean the same, however their bytes are split.
void WebSocket(std::string_view input) {
  struct Recorder : api::websocket::Parser::Listener {
    void OnMessageData(std::string_view bytes) override { heard += bytes; }
    void OnMessageEnd() override { heard += "<end>"; }
    void OnPing(std::string_view payload) override { heard += fmt::format("<ping {}>", payload); }
    void OnCloseFrame(uint16_t code, std::string_view reason) override {
      KV_CHECK(reason.size() <= 123, "the reason does not fit a close frame");
      heard += api::websocket::CloseFrame(code, reason);
    }
    std::string heard;
  };
  const auto parse = [input](size_t piece) {
    Recorder recorder;
    api::websocket::Parser parser(&recorder, /*message_bytes_max=*/500);
    for (size_t at = 0; at < input.size(); at += piece) parser.Parse(input.substr(at, piece));
    return recorder.heard;
  };
  const std::string whole = parse(input.size());
  KV_CHECK(parse(1) == whole && parse(3) == whole, "the result depends on the pieces");
}

void Values(std::string_view input) {
  const std::string text = DecodeValue(input).text;
  KV_CHECK(Utf8Bytes(text) == text.size() && text.find('\033') == std::string::npos,
           "the text of a value is not printable");
}

}  // namespace

const std::map<std::string, void (*)(std::string_view)>& FuzzTargets() {
  SilenceProtobuf();
  static const std::map<std::string, void (*)(std::string_view)> targets = {
      {"backups", Backups},   {"commands", Commands},    {"credentials", Credentials},
      {"frames", Frames},     {"peers", Peers},          {"requests", Requests},
      {"settings", Settings}, {"etcd_files", EtcdFiles}, {"values", Values},
      {"archives", Archives}, {"websocket", WebSocket}};
  return targets;
}

void EndFuzzTargets() { member.reset(); }

}  // namespace kv::test
