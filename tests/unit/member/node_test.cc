// Nodes with a list of members: several in one thread and virtual time, on real files. Founding,
// restarts, joins and errors.
#include "server/member/node.h"

#include <rocksdb/env.h>
#include <rocksdb/file_system.h>

#include <algorithm>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/cleanup/cleanup.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/ops/backup/node_backup.h"
#include "server/ops/migration/etcd_directory.h"
#include "server/replica/forward.h"
#include "storage/db/database.h"
#include "storage/mvcc/keys.h"
#include "tests/support/etcd_directory.h"
#include "tests/support/fault_disk.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/member/hub_network.h"
#include "tests/unit/member/recording_hooks.h"

namespace kv::test {
namespace {

namespace fs = std::filesystem;

std::string UrlOf(const std::string& name) { return "http://" + name + ":2380"; }

std::string PutCommand(const std::string& key, const std::string& value, int64_t lease = 0) {
  etcdserverpb::PutRequest put;
  put.set_key(key);
  put.set_value(value);
  put.set_lease(lease);
  return EncodeCommand(kvd::internal::PUT, put.SerializeAsString());
}

std::string GrantCommand(int64_t id, int64_t ttl) {
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_id(id);
  grant.set_ttl(ttl);
  return EncodeCommand(kvd::internal::LEASE_GRANT, grant.SerializeAsString());
}

// The processes and disks of one test.
class Nodes {
 public:
  struct Process : RecordingHooks {
    std::unique_ptr<HubNetwork> network;
    std::unique_ptr<Node> node;
    std::optional<absl::Status> started;
    bool stopped = false;
  };

  // With `dead_url`, the first peer URL of each process is unreachable.
  explicit Nodes(std::vector<std::string> names, bool dead_url = false)
      : names_(std::move(names)), dead_url_(dead_url) {}
  ~Nodes() {
    for (auto& [name, process] : processes_) process.node.reset();
    processes_.clear();
  }

  std::vector<std::string> UrlsOf(const std::string& name) const {
    if (dead_url_) return {UrlOf("0-" + name), UrlOf(name)};
    return {UrlOf(name)};
  }
  NodeConfig ConfigOf(const std::string& name) {
    NodeConfig config;
    config.member.name = name;
    config.storage.data_dir = DataDir(name);
    for (const std::string& listed : names_) {
      config.member.initial_cluster.push_back({.name = listed, .peer_urls = UrlsOf(listed)});
    }
    config.bootstrap.token = "token";
    config.member.peer_urls = UrlsOf(name);
    config.member.client_urls = {"http://" + name + ":2379"};
    config.member.version = "test";
    return config;
  }

  void Start(const std::string& name) { Start(name, ConfigOf(name)); }
  void Start(const std::string& key, NodeConfig config) {
    Process& process = processes_[key];
    process = Process();
    process.network = std::make_unique<HubNetwork>(&hub_, config.member.peer_urls.back());
    process.node = std::make_unique<Node>(runtime_, *process.network, env, process, config);
    process.node->Start([&process](absl::Status status) { process.started = std::move(status); });
  }
  void StartAll() {
    for (const std::string& name : names_) Start(name);
  }
  bool AwaitStarted(const std::string& name, absl::Duration limit = absl::Seconds(60)) {
    Process& process = processes_.at(name);
    return runtime_.RunUntil([&process] { return process.started.has_value(); }, limit);
  }
  void AwaitAllServe() {
    for (const std::string& name : names_) {
      REQUIRE(AwaitStarted(name));
      INFO(name << ": " << Describe(*processes_.at(name).started));
      REQUIRE(processes_.at(name).started->ok());
    }
    REQUIRE(runtime_.RunUntil([this] { return Leader() != nullptr; }));
  }
  Node* Leader() {
    for (auto& [name, process] : processes_) {
      if (process.started && process.started->ok() && process.node->replica().leading() &&
          process.node->replica().Status().core.established) {
        return process.node.get();
      }
    }
    return nullptr;
  }
  // Returns the error of a refused start.
  std::string Refusal(const std::string& name) {
    if (!AwaitStarted(name)) return "(still starting)";
    return std::string(Message(*processes_.at(name).started));
  }

  // The damage that a member reports. It must serve no keys.
  std::string Corruption(const std::string& name) {
    const bool started = AwaitStarted(name, absl::Seconds(3));
    if (started && !process(name).started->ok()) return Refusal(name);
    CHECK_FALSE((started && node(name).store().IsTrusted()));
    return node(name).membership_status().disk.damage();
  }

  void Stop(const std::string& name) {
    Process& process = processes_.at(name);
    process.node->Stop(absl::Seconds(5), [&process] { process.stopped = true; });
    REQUIRE(runtime_.RunUntil([&process] { return process.stopped; }));
    Crash(name);
  }
  void Crash(const std::string& name) {
    processes_.at(name).node.reset();
    processes_.erase(name);
  }

  void Put(const std::string& at, const std::string& key, const std::string& value) {
    Do(at, PutCommand(key, value));
  }
  // The request goes through the current leader.
  void Do(const std::string& at, std::string command) {
    std::optional<ProposalResult> result;
    node(at).replica().Propose(std::move(command), absl::Seconds(10),
                               [&result](ProposalResult answer) { result = std::move(answer); });
    REQUIRE(runtime_.RunUntil([&result] { return result.has_value(); }));
    INFO(Describe(result->error));
    REQUIRE(result->error == ReplicaError::kNone);
    REQUIRE(result->reply.status.ok());
  }
  std::string Get(const std::string& at, const std::string& key) {
    std::optional<ReadResult> read;
    node(at).replica().Read(absl::Seconds(10), [&read](ReadResult answer) { read = answer; });
    REQUIRE(runtime_.RunUntil([&read] { return read.has_value(); }));
    REQUIRE(read->error == ReplicaError::kNone);
    etcdserverpb::RangeRequest request;
    request.set_key(key);
    const auto response = node(at).store().Range(request);
    REQUIRE(response.ok());
    return response->kvs().empty() ? "" : response->kvs(0).value();
  }

  LeaseResult Renew(const std::string& at, int64_t lease, absl::Duration deadline) {
    std::optional<LeaseResult> answer;
    node(at).leases().Renew({lease}, deadline, [&answer](LeaseResult given) { answer = given; });
    REQUIRE(runtime_.RunUntil([&answer] { return answer.has_value(); }));
    return *answer;
  }
  std::string LeaderName() {
    REQUIRE(runtime_.RunUntil([this] { return Leader() != nullptr; }));
    for (auto& [name, process] : processes_) {
      if (process.node.get() == Leader()) return name;
    }
    return "";
  }
  // Whether all running members have applied the same entries, and hold no lease and no key.
  bool AllEmpty() {
    const AppliedState head = processes_.begin()->second.node->store().applied_state();
    return std::ranges::all_of(processes_, [&head](const auto& each) {
      const KvStateMachine& machine = each.second.node->machine();
      return machine.store().applied_state() == head && head.keys == 0 &&
             machine.store().mvcc()->lease_count() == 0;
    });
  }

  Node& node(const std::string& name) { return *processes_.at(name).node; }
  Process& process(const std::string& name) { return processes_.at(name); }
  std::string DataDir(const std::string& name) const { return scratch_.path(name); }
  FakeRuntime& runtime() { return runtime_; }
  Hub& hub() { return hub_; }
  rocksdb::Env* env = rocksdb::Env::Default();

 private:
  const std::vector<std::string> names_;
  const bool dead_url_;
  test::TemporaryDirectory scratch_;
  FakeRuntime runtime_;
  Hub hub_{&runtime_};
  std::map<std::string, Process> processes_;
};

bool Contains(const std::string& text, std::string_view part) {
  return text.find(part) != std::string::npos;
}

cluster::Identity IdentityAt(const std::string& data_dir) {
  return cluster::ReadIdentity(rocksdb::Env::Default(), data_dir + "/identity").value().value();
}

void SetIdentity(const std::string& data_dir, const cluster::Identity& identity) {
  REQUIRE(cluster::WriteIdentity(rocksdb::Env::Default(), data_dir + "/identity", identity).ok());
}

TEST_CASE("a node alone founds its cluster at once and keeps what it was given") {
  Nodes nodes({"a"});
  nodes.Start("a");
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  CHECK(nodes.Get("a", "k") == "v");
  const cluster::Identity bootstrapped = IdentityAt(nodes.DataDir("a"));
  CHECK(bootstrapped.state == cluster::State::kMember);
  CHECK(bootstrapped.boot_epoch == 1);
  nodes.Stop("a");

  nodes.Start("a");
  nodes.AwaitAllServe();
  CHECK(nodes.Get("a", "k") == "v");
  const cluster::Identity again = IdentityAt(nodes.DataDir("a"));
  CHECK(again.boot_epoch == 2);
  CHECK(again.member_id == bootstrapped.member_id);
  CHECK(again.cluster_id == bootstrapped.cluster_id);
}

TEST_CASE("three blank disks become one cluster, which survives crashes of all") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  const uint64_t cluster_id = nodes.node("a").identity().cluster_id;
  CHECK(cluster_id == nodes.node("b").identity().cluster_id);
  CHECK(cluster_id == nodes.node("c").identity().cluster_id);
  nodes.Put("b", "k", "1");
  CHECK(nodes.Get("c", "k") == "1");

  for (const char* name : {"a", "b", "c"}) nodes.Crash(name);
  nodes.StartAll();
  nodes.AwaitAllServe();
  CHECK(nodes.Get("a", "k") == "1");
  nodes.Put("c", "k", "2");
  CHECK(nodes.Get("b", "k") == "2");
  CHECK(nodes.node("b").identity().cluster_id == cluster_id);

  // Every member knows everybody's name and addresses from the log.
  const raft::Members members = nodes.node("c").machine().members();
  REQUIRE(members.voters.size() == 3);
  for (const auto& [id, bytes] : members.records) {
    const std::optional<MemberRecord> record = DecodeMemberRecord(bytes);
    REQUIRE(record.has_value());
    CHECK(record->peer_urls == std::vector<std::string>{UrlOf(record->name)});
    CHECK(record->client_urls == std::vector<std::string>{"http://" + record->name + ":2379"});
  }
}

TEST_CASE("nothing is founded while one of the list is away") {
  Nodes nodes({"a", "b", "c"});
  nodes.Start("a");
  nodes.Start("b");
  CHECK_FALSE(nodes.AwaitStarted("a", absl::Seconds(30)));
  bool said = false;
  for (const std::string& line : nodes.process("a").lines) {
    said = said || Contains(line, "waiting for: c (http://c:2380): connection refused");
  }
  CHECK(said);
  CHECK(IdentityAt(nodes.DataDir("a")).state == cluster::State::kBlank);
  CHECK_FALSE(fs::exists(nodes.DataDir("a") + "/member"));
  nodes.Start("c");
  nodes.AwaitAllServe();
}

TEST_CASE("a node that waits for the others can be stopped") {
  Nodes nodes({"a", "b"});
  nodes.Start("a");
  CHECK_FALSE(nodes.AwaitStarted("a", absl::Seconds(5)));
  nodes.Stop("a");
}

TEST_CASE("a disk that was emptied is refused by name while the others live") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  const MemberId lost = nodes.node("a").identity().member_id;
  nodes.Crash("a");
  fs::remove_all(nodes.DataDir("a"));
  nodes.Start("a");
  const std::string refusal = nodes.Refusal("a");
  CHECK(Contains(refusal, "this member's data is lost"));
  CHECK(Contains(refusal, fmt::format("kvctl member remove {:x}", lost)));
  CHECK(IdentityAt(nodes.DataDir("a")).state == cluster::State::kBlank);
  nodes.Crash("a");
  REQUIRE(nodes.runtime().RunUntil([&nodes] { return nodes.Leader() != nullptr; }));
  CHECK(nodes.Get("b", "k") == "v");
}

TEST_CASE("a data directory in use is waited for") {
  Nodes nodes({"a"});
  nodes.Start("a");
  nodes.AwaitAllServe();
  NodeConfig config = nodes.ConfigOf("a");
  config.member.peer_urls = {"http://twin:2380"};
  nodes.Start("twin", config);
  CHECK_FALSE(nodes.AwaitStarted("twin", absl::Seconds(25)));
  const std::vector<std::string>& lines = nodes.process("twin").lines;
  REQUIRE(lines.size() == 3);  // At once, then every ten seconds.
  CHECK(Contains(lines.front(), "locked by another process"));
  nodes.Stop("a");
  REQUIRE(nodes.AwaitStarted("twin"));
  CHECK(nodes.process("twin").started->ok());
}

std::map<std::string, std::string> FilesBelow(const std::string& path) {
  std::map<std::string, std::string> files;
  if (!fs::exists(path)) return files;
  for (const auto& entry : fs::recursive_directory_iterator(path)) {
    files[entry.path()] = entry.is_directory()
                              ? "(directory)"
                              : *ReadFile(rocksdb::Env::Default(), entry.path(), SIZE_MAX).value();
  }
  return files;
}

TEST_CASE("with any set of files, a refusal or halt changes no byte and a supplied backup stays") {
  Nodes nodes({"a"});
  const std::string data = nodes.DataDir("a");
  const std::string all = nodes.DataDir("all");
  nodes.Start("a");
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  REQUIRE(nodes.node("a").backend().Copy(BeginRestore(nodes.env, data).value()).ok());
  nodes.Stop("a");
  REQUIRE(FinishRestore(nodes.env, data, {.revision = 2, .sha256 = "supplied"}).ok());
  fs::rename(data, all);
  const std::vector<std::string> parts = {"/identity",     "/member",  "/member/log",
                                          "/member/STATE", "/restore", "/restore/ORDER",
                                          "/LOCK"};
  for (size_t missing = 0; missing < size_t{1} << parts.size(); ++missing) {
    CAPTURE(missing);
    fs::remove_all(data);
    fs::copy(all, data, fs::copy_options::recursive);
    for (size_t i = 0; i < parts.size(); ++i) {
      if ((missing >> i & 1) != 0) fs::remove_all(data + parts[i]);
    }
    const auto before = FilesBelow(data);
    const auto supplied = FilesBelow(data + "/restore");
    const bool is_new = !fs::exists(data + "/identity") && !fs::exists(data + "/member");
    nodes.Start("a");
    const bool ended = nodes.AwaitStarted("a", absl::Seconds(3));
    const bool runs = ended && nodes.process("a").started->ok();
    if (runs && is_new && !supplied.empty()) CHECK(nodes.Get("a", "k") == "v");
    nodes.Crash("a");
    if (!ended && !before.contains(data + "/LOCK")) fs::remove(data + "/LOCK");
    if (!runs) CHECK((FilesBelow(data) == before));
    if (!runs || !is_new) CHECK((FilesBelow(data + "/restore") == supplied));
  }
}

// The real disk, on which one lookup or one opening of a file fails with EIO.
class FlakyFileSystem : public rocksdb::FileSystemWrapper {
 public:
  FlakyFileSystem() : FileSystemWrapper(rocksdb::FileSystem::Default()) {}
  const char* Name() const override { return "flaky"; }

  rocksdb::IOStatus FileExists(const std::string& path, const rocksdb::IOOptions& options,
                               rocksdb::IODebugContext* debug) override {
    return until_failure-- == 0 ? Error(path) : target()->FileExists(path, options, debug);
  }
  rocksdb::IOStatus NewSequentialFile(const std::string& path, const rocksdb::FileOptions& options,
                                      std::unique_ptr<rocksdb::FSSequentialFile>* file,
                                      rocksdb::IODebugContext* debug) override {
    return until_failure-- == 0 ? Error(path)
                                : target()->NewSequentialFile(path, options, file, debug);
  }

  std::atomic<int> until_failure = -1;  // Negative once the call has failed.

 private:
  static rocksdb::IOStatus Error(const std::string& path) {
    return rocksdb::IOStatus::IOError(path, std::strerror(EIO));
  }
};

TEST_CASE("a start that must not serve changes no byte, even if a read error halts it first") {
  const auto flaky = std::make_shared<FlakyFileSystem>();
  const std::unique_ptr<rocksdb::Env> env = rocksdb::NewCompositeEnv(flaky);
  Nodes nodes({"a"});
  nodes.env = env.get();
  NodeConfig config = nodes.ConfigOf("a");
  const std::string root = config.storage.data_dir;
  const auto use_etcd_layout = [&] {
    config.storage.etcd = std::make_shared<EtcdDirectory>(root, "");
    config.storage.data_dir = root + "/member/kvd";
  };
  const auto make_member = [&] {
    nodes.Start("a");
    nodes.AwaitAllServe();
    nodes.Put("a", "k", "v");
    nodes.Stop("a");
  };
  SECTION("the directory of etcd, with --restore-from") {
    WriteEtcdDirectory(env.get(), root);
    use_etcd_layout();
    config.restore.from = "/backup.db";
    backup::AddToNode({}, config);
  }
  SECTION("an interrupted restore") {
    if (GENERATE(false, true)) use_etcd_layout();
    if (GENERATE(false, true))
      config.member.discovery.emplace().join_list = config.member.initial_cluster;
    fs::create_directories(root + "/restore.part/snapshot");
  }
  SECTION("a cluster of one with data, and a longer list") {
    make_member();
    config.member.initial_cluster.push_back({.name = "b", .peer_urls = {UrlOf("b")}});
  }
  SECTION("a member that has lost its log") {
    make_member();
    fs::remove_all(root + "/member/log");
  }
  const auto before = FilesBelow(root);
  int halts = 0;
  for (int call = 0; flaky->until_failure < 0; ++call) {
    CAPTURE(call);
    flaky->until_failure = call;
    nodes.Start("a", config);
    const Nodes::Process& process = nodes.process("a");
    nodes.runtime().RunUntil([&] { return process.started || !process.lines.empty(); });
    // The read that has not failed yet may belong to a later inspection, of which there are many.
    const int remaining = flaky->until_failure.exchange(-1);
    nodes.runtime().RunFor(absl::Seconds(5));
    flaky->until_failure = remaining;
    CHECK_FALSE((process.started && process.started->ok()));
    halts += nodes.node("a").membership_status().state == cluster::State::kHalted ? 1 : 0;
    nodes.Crash("a");
    REQUIRE((FilesBelow(root) == before));
  }
  CHECK(halts > 0);
}

TEST_CASE("a member returns with all writes if any one read of its start fails") {
  std::atomic<int> until_failure = -1;
  FaultDisk disk(DiskImage(), FaultDisk::Trace::kNone);
  Nodes nodes({"a"});
  nodes.env = disk.env();
  nodes.Start("a");
  nodes.AwaitAllServe();
  nodes.Put("a", "flushed", "v");
  REQUIRE(nodes.node("a").machine().Flush().ok());
  nodes.Put("a", "logged", "v");
  nodes.Crash("a");
  const auto has_ended = [&nodes] {
    const Nodes::Process& process = nodes.process("a");
    return !process.fatal.empty() || (process.started && !process.started->ok());
  };
  for (int read = 0; until_failure < 0; ++read) {
    CAPTURE(read);
    FaultDisk copy(disk.image(), FaultDisk::Trace::kNone);
    const absl::Cleanup crash = [&nodes] { nodes.Crash("a"); };
    copy.FailReads([&until_failure] { return until_failure-- == 0; });
    nodes.env = copy.env();
    until_failure = read;
    nodes.Start("a");
    if (nodes.runtime().RunUntil(has_ended, absl::Seconds(4))) {
      nodes.Crash("a");
      nodes.Start("a");
    }
    copy.FailReads(nullptr);
    nodes.AwaitAllServe();
    CHECK(nodes.Get("a", "flushed") + nodes.Get("a", "logged") == "vv");
    CHECK(nodes.node("a").membership_status().disk.damage() == "");
  }
}

TEST_CASE("starts are refused with a sentence where the disk does not fit") {
  Nodes nodes({"a"});
  const std::string data = nodes.DataDir("a");
  nodes.Start("a");
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  nodes.Stop("a");

  SECTION("the identity is gone") {
    fs::remove(data + "/identity");
    nodes.Start("a");
    CHECK(Contains(nodes.Corruption("a"), "identity is missing"));
    CHECK_FALSE(fs::exists(data + "/identity"));
  }
  SECTION("the log is gone") {
    fs::remove_all(data + "/member/log");
    nodes.Start("a");
    CHECK(Contains(nodes.Corruption("a"), "no database in " + data + "/member/log"));
    CHECK_FALSE(fs::exists(data + "/member/log"));
  }
  SECTION("the state is gone") {
    fs::remove(data + "/member/STATE");
    nodes.Start("a");
    CHECK(Contains(nodes.Corruption("a"), "member/STATE is missing"));
  }
  SECTION("all data is gone but the identity") {
    fs::remove_all(data + "/member");
    nodes.Start("a");
    CHECK(Contains(nodes.Corruption("a"), "no database in " + data + "/member/log"));
  }
  SECTION("the floor is gone") {
    fs::remove(data + "/member/log/FLOOR");
    nodes.Start("a");
    CHECK(Contains(nodes.Corruption("a"), "FLOOR is missing"));
  }
  SECTION("the identity is blank, the data is not") {
    cluster::Identity blank;
    blank.node_uuid = cluster::MakeNodeUuid(1, 1);
    SetIdentity(data, blank);
    nodes.Start("a");
    CHECK(Contains(nodes.Refusal("a"), "one of them is from another disk"));
  }
  SECTION("the identity is another member's") {
    cluster::Identity identity = IdentityAt(data);
    ++identity.member_id;
    SetIdentity(data, identity);
    nodes.Start("a");
    CHECK_FALSE(nodes.Corruption("a").empty());
  }
  SECTION("the identity is of another cluster") {
    cluster::Identity identity = IdentityAt(data);
    ++identity.cluster_id;
    SetIdentity(data, identity);
    nodes.Start("a");
    CHECK_FALSE(nodes.Corruption("a").empty());
  }
  SECTION("the member was removed") {
    cluster::Identity identity = IdentityAt(data);
    identity.state = cluster::State::kRemoved;
    SetIdentity(data, identity);
    nodes.Start("a");
    CHECK(Contains(nodes.Refusal("a"), "was removed from its cluster and cannot rejoin"));
  }
  SECTION("the directory is that of another listed member") {
    NodeConfig config = nodes.ConfigOf("b");
    config.storage.data_dir = data;
    config.member.initial_cluster = {{.name = "a", .peer_urls = {UrlOf("a")}},
                                     {.name = "b", .peer_urls = {UrlOf("b")}}};
    nodes.Start("b", config);
    CHECK(Contains(nodes.Refusal("b"), "contains the data of member \"a\""));
  }
  SECTION("the identity is damaged anywhere") {
    std::ifstream in(data + "/identity", std::ios::binary);
    const std::string bytes((std::istreambuf_iterator<char>(in)), std::istreambuf_iterator<char>());
    for (size_t i = 0; i < bytes.size(); ++i) {
      std::string corrupt = bytes;
      corrupt[i] = static_cast<char>(corrupt[i] ^ 0x10);
      std::ofstream(data + "/identity", std::ios::binary) << corrupt;
      nodes.Start("a");
      CHECK(Contains(nodes.Corruption("a"), "identity"));
      nodes.Crash("a");
    }
    std::ofstream(data + "/identity", std::ios::binary) << bytes;
    nodes.Start("a");
    nodes.AwaitAllServe();
    CHECK(nodes.Get("a", "k") == "v");
  }
}

// Makes the same change as MemberAdd.
raft::MemberTarget AddedRecord(MemberId id, const std::string& name, bool as_voter) {
  MemberRecord record;
  record.peer_urls = {UrlOf(name)};
  record.joins_as_voter = as_voter;
  return {.id = id, .role = raft::TargetRole::kLearner, .record = Encode(record)};
}

MembersResult ChangeOn(Nodes& nodes, raft::MemberTarget target) {
  raft::MemberChange change;
  change.targets.push_back(std::move(target));
  std::optional<MembersResult> result;
  nodes.Leader()->replica().ChangeMembers(
      change, absl::Seconds(10), [&result](MembersResult answer) { result = std::move(answer); });
  nodes.runtime().RunUntil([&result] { return result.has_value(); });
  return *std::move(result);
}

NodeConfig JoiningConfig(Nodes& nodes, const std::string& name) {
  NodeConfig config = nodes.ConfigOf(name);
  config.member.initial_cluster.push_back({.name = name, .peer_urls = {UrlOf(name)}});
  config.bootstrap.cluster_exists = true;
  return config;
}

// The settings of a member that lists only itself.
NodeConfig LoneConfig(Nodes& nodes, const std::string& name) {
  NodeConfig config = nodes.ConfigOf(name);
  config.member.initial_cluster = {{.name = name, .peer_urls = config.member.peer_urls}};
  return config;
}

TEST_CASE("an empty cluster of one stops if its former peers call soon, but not later") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  const cluster::Identity lost = nodes.node("a").identity();
  nodes.Crash("a");
  fs::remove_all(nodes.DataDir("a"));
  NodeConfig config = LoneConfig(nodes, "a");
  bool serves = false;
  const auto start = [&](absl::Duration run_for) {
    serves = false;
    nodes.Start("a", config);
    REQUIRE(nodes.Refusal("a").empty());
    nodes.node("a").AwaitData([&serves] { serves = true; });
    nodes.runtime().RunUntil([&] { return !nodes.process("a").fatal.empty(); }, run_for);
  };
  const auto check_stopped = [&] {
    CHECK(Contains(nodes.process("a").fatal, fmt::format("member remove {:x}", lost.member_id)));
    CHECK_FALSE(serves);
    nodes.Crash("a");
    nodes.hub().Cut(UrlOf("a"));
    nodes.Start("a", config);
    CHECK(Contains(nodes.Refusal("a"), fmt::format("cluster {:x}", lost.cluster_id)));
  };
  const auto check_serves = [&] {
    nodes.hub().Heal();
    nodes.runtime().RunFor(absl::Seconds(10));
    CHECK(nodes.process("a").fatal.empty());
    CHECK(serves);
  };
  REQUIRE(nodes.runtime().RunUntil([&nodes] { return nodes.Leader() != nullptr; }));
  SECTION("at once") {
    start(absl::Seconds(10));
    check_stopped();
  }
  SECTION("after restarts, which don't shorten the probation") {
    nodes.hub().Cut(UrlOf("a"));
    for (int i = 0; i < 2; ++i) {
      start(absl::Seconds(40));
      CHECK(serves);
      nodes.Crash("a");
    }
    nodes.hub().Heal();
    start(absl::Seconds(10));
    check_stopped();
  }
  SECTION("after the probation, which a restart doesn't renew") {
    nodes.hub().Cut(UrlOf("a"));
    start(absl::Seconds(61));
    nodes.Crash("a");
    start(absl::Milliseconds(100));
    CHECK(serves);
    check_serves();
  }
  SECTION("after the new cluster has got a second member") {
    nodes.hub().Cut(UrlOf("a"));
    start(absl::Seconds(3));
    raft::MemberChange change;
    change.targets.push_back(AddedRecord(77, "d", false));
    nodes.node("a").replica().ChangeMembers(change, absl::Seconds(1), [](const MembersResult&) {});
    nodes.runtime().RunFor(absl::Seconds(1));
    check_serves();
  }
  SECTION("if the operator has named the old cluster in advance") {
    config.force.cluster_id = lost.cluster_id;
    start(absl::Seconds(3));
    check_serves();
  }
}

TEST_CASE("a new cluster of one ignores a call that the caller's member list doesn't back up") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Start("d", LoneConfig(nodes, "d"));
  REQUIRE(nodes.Refusal("d").empty());
  for (const char* name : {"a", "d", "nobody"}) {
    nodes.process("d").network->ForgeCall({.cluster_id = nodes.node("a").identity().cluster_id,
                                           .member_id = nodes.node("a").identity().member_id,
                                           .name = name,
                                           .peer_urls = {UrlOf(name)}});
  }
  nodes.runtime().RunFor(absl::Seconds(10));
  CHECK(nodes.process("d").fatal.empty());
}

TEST_CASE("a blank disk gets the record that was added for it, and is a learner") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  REQUIRE(ChangeOn(nodes, AddedRecord(77, "d", false)).error == ReplicaError::kNone);
  nodes.Start("d", JoiningConfig(nodes, "d"));
  REQUIRE(nodes.runtime().RunUntil([&] { return nodes.process("d").started.has_value(); },
                                   absl::Seconds(60)));
  REQUIRE(nodes.process("d").started->ok());
  CHECK(nodes.node("d").identity().member_id == 77);
  CHECK(nodes.node("d").identity().cluster_id == nodes.node("a").identity().cluster_id);
  const auto published = [&] {
    const raft::Members members = nodes.node("d").machine().members();
    const auto at = members.records.find(77);
    const auto record = at == members.records.end() ? std::nullopt : DecodeMemberRecord(at->second);
    return record && record->name == "d" && !record->client_urls.empty() && members.IsLearner(77) &&
           members.voters.size() == 3;
  };
  CHECK(nodes.runtime().RunUntil(published, absl::Seconds(60)));
  CHECK(nodes.Get("d", "k") == "v");

  // Another disk under the same address gets nothing, and says why.
  nodes.Crash("d");
  fs::remove_all(nodes.DataDir("d"));
  nodes.Start("d", JoiningConfig(nodes, "d"));
  CHECK(Contains(nodes.Refusal("d"), "belongs to another disk"));
}

TEST_CASE("a second process with a connected member's address isn't told to remove that member") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  NodeConfig config = JoiningConfig(nodes, "d");
  config.member.peer_urls = {UrlOf("c"), UrlOf("d")};
  nodes.runtime().RunFor(absl::Seconds(3));
  nodes.Start("d", config);
  CHECK_FALSE(nodes.AwaitStarted("d", absl::Seconds(10)));
  CHECK(Contains(nodes.node("d").membership_status().waits.at(0), "still connected"));
  nodes.Crash("c");
  CHECK(Contains(nodes.Refusal("d"), "member remove"));
}

TEST_CASE("a disk for which nothing was added is told so") {
  Nodes nodes({"a"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Start("d", JoiningConfig(nodes, "d"));
  CHECK(Contains(nodes.Refusal("d"), "no member with the peer URL http://d:2380 was added"));
  CHECK_FALSE(fs::exists(nodes.DataDir("d") + "/member"));
}

TEST_CASE("a process that is no member yet says so to a disk that asks to join") {
  Nodes nodes({"a", "b"});
  nodes.Start("a");
  NodeConfig config = nodes.ConfigOf("b");
  config.bootstrap.cluster_exists = true;
  nodes.Start("b", config);
  CHECK(nodes.runtime().RunUntil([&] {
    const std::vector<std::string> waits = nodes.node("b").membership_status().waits;
    return !waits.empty() && Contains(waits.front(), "not a running cluster member yet");
  }));
  CHECK_FALSE(nodes.process("b").started.has_value());
}

TEST_CASE("an added voter gets its vote once it has started") {
  Nodes nodes({"a"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  REQUIRE(ChangeOn(nodes, AddedRecord(77, "d", true)).error == ReplicaError::kNone);
  // The one that runs goes on alone meanwhile.
  nodes.Put("a", "k", "v");
  nodes.Start("d", JoiningConfig(nodes, "d"));
  const auto votes = [&] {
    return nodes.process("d").started.has_value() && nodes.process("d").started->ok() &&
           nodes.node("d").machine().members().voters.size() == 2 &&
           nodes.node("a").machine().members().IsVoter(77);
  };
  REQUIRE(nodes.runtime().RunUntil(votes, absl::Seconds(120)));
  CHECK(nodes.Get("d", "k") == "v");
}

TEST_CASE("a crash right after the grant loses neither the record nor the id") {
  Nodes nodes({"a"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  REQUIRE(ChangeOn(nodes, AddedRecord(77, "d", false)).error == ReplicaError::kNone);
  nodes.Start("d", JoiningConfig(nodes, "d"));
  const std::string path = nodes.DataDir("d") + "/identity";
  const auto granted = [&] {
    const auto identity = cluster::ReadIdentity(rocksdb::Env::Default(), path);
    return identity.ok() && *identity && (*identity)->state == cluster::State::kMember;
  };
  REQUIRE(nodes.runtime().RunUntil(granted, absl::Seconds(60)));
  nodes.Crash("d");
  auto identity = cluster::ReadIdentity(rocksdb::Env::Default(), path);
  REQUIRE((identity.ok() && *identity));
  (*identity)->initialized = false;
  REQUIRE(cluster::WriteIdentity(rocksdb::Env::Default(), path, **identity).ok());
  fs::remove_all(nodes.DataDir("d") + "/member");
  nodes.Start("d", JoiningConfig(nodes, "d"));
  REQUIRE(nodes.runtime().RunUntil([&] { return nodes.process("d").started.has_value(); },
                                   absl::Seconds(60)));
  REQUIRE(nodes.process("d").started->ok());
  CHECK(nodes.node("d").identity().member_id == 77);
}

TEST_CASE("a crash between membership and its first data is made good") {
  Nodes nodes({"a"});
  const std::string data = nodes.DataDir("a");
  nodes.Start("a");
  nodes.AwaitAllServe();
  nodes.Stop("a");
  cluster::Identity identity = IdentityAt(data);
  identity.initialized = false;
  SetIdentity(data, identity);
  SECTION("nothing was laid down") { fs::remove_all(data + "/member"); }
  SECTION("the log was, the state was not") {
    fs::remove(data + "/member/STATE");
    fs::remove_all(data + "/member/state-000001");
  }
  SECTION("all of it was") {}
  nodes.Start("a");
  nodes.AwaitAllServe();
  CHECK(IdentityAt(data).initialized);
  CHECK(IdentityAt(data).member_id == identity.member_id);
  nodes.Put("a", "k", "v");
  CHECK(nodes.Get("a", "k") == "v");
}

TEST_CASE("client URLs that changed are published") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  const MemberId id = nodes.node("b").identity().member_id;
  nodes.Stop("b");
  NodeConfig config = nodes.ConfigOf("b");
  config.member.client_urls = {"http://elsewhere:1"};
  nodes.Start("b", config);
  const auto published = [&nodes, id](const char* at) {
    const raft::Members members = nodes.node(at).machine().members();
    const std::optional<MemberRecord> record = DecodeMemberRecord(members.records.at(id));
    return record && record->client_urls == std::vector<std::string>{"http://elsewhere:1"};
  };
  CHECK(nodes.runtime().RunUntil([&] { return published("a") && published("c"); },
                                 absl::Seconds(30)));
  CHECK(nodes.node("a").machine().members().voters.size() == 3);
}

TEST_CASE("a removed member ends with a sentence and does not start again") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  Node* leader = nodes.Leader();
  const std::string gone = leader == &nodes.node("c") ? "b" : "c";
  raft::MemberChange change;
  change.targets.push_back({.id = nodes.node(gone).identity().member_id,
                            .role = raft::TargetRole::kRemoved,
                            .record = std::nullopt});
  std::optional<MembersResult> result;
  leader->replica().ChangeMembers(change, absl::Seconds(10),
                                  [&result](MembersResult answer) { result = answer; });
  REQUIRE(nodes.runtime().RunUntil([&result] { return result.has_value(); }));
  REQUIRE(result->error == ReplicaError::kNone);
  REQUIRE(nodes.runtime().RunUntil([&nodes, &gone] { return !nodes.process(gone).fatal.empty(); },
                                   absl::Seconds(60)));
  CHECK(Contains(nodes.process(gone).fatal, "this member was removed from its cluster"));
  nodes.Crash(gone);
  nodes.Start(gone);
  CHECK(Contains(nodes.Refusal(gone), "was removed from its cluster and cannot rejoin"));
}

// Corrupts the newest value of a key directly in the database.
void RotOneValue(const std::string& member_dir) {
  std::string state;
  for (const auto& entry : fs::directory_iterator(member_dir)) {
    const std::string name = entry.path().filename().string();
    if (name.starts_with("state-")) state = entry.path().string();
  }
  DatabaseOptions options;
  options.write_ahead_log = false;
  auto database = OpenRocksDatabase(rocksdb::Env::Default(), state, options);
  REQUIRE(database.ok());
  const KeyRange all = KeyRange::Everything();
  const auto cursor = (*database)->View()->NewCursor(CurrentLower(all), CurrentUpper(all));
  cursor->Seek(CurrentLower(all));
  REQUIRE(cursor->Valid());
  std::string value(cursor->value());
  value.back() = static_cast<char>(value.back() ^ 1);
  WriteSet writes;
  writes.Put(cursor->key(), value);
  REQUIRE((*database)->Write(writes, Sync::kNo).ok());
  REQUIRE((*database)->Flush().ok());
}

TEST_CASE("the member whose keys differ from those of the others counts as damaged") {
  const bool dead_url = GENERATE(false, true);
  CAPTURE(dead_url);
  Nodes nodes({"a", "b", "c"}, dead_url);
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  REQUIRE(nodes.Get("b", "k") == "v");
  REQUIRE(nodes.node("b").machine().Flush().ok());
  nodes.Crash("b");
  RotOneValue(nodes.DataDir("b") + "/member");
  nodes.Start("b");
  const auto corrupt = [&] { return !nodes.node("b").membership_status().disk.damage().empty(); };
  REQUIRE(nodes.runtime().RunUntil(corrupt, absl::Minutes(5)));
  CHECK_FALSE(nodes.node("b").store().IsTrusted());
  nodes.Put("a", "k", "w");
  CHECK(nodes.node("a").store().maintenance()->alarms().empty());
}

TEST_CASE("members that hold the same raise nothing") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Put("a", "k", "v");
  const absl::Duration begun = nodes.runtime().Uptime();
  nodes.runtime().RunUntil([&] { return nodes.runtime().Uptime() - begun > absl::Minutes(4); },
                           absl::Minutes(5));
  CHECK(nodes.node("a").store().maintenance()->alarms().empty());
}

TEST_CASE("most decide who differs, the leader where there is no majority") {
  const auto hash = [](uint32_t value, Index index = 5, Revision compacted = 1) {
    StateHash answer;
    answer.set_hash(value);
    answer.set_index(index);
    answer.set_compacted(compacted);
    return answer;
  };
  CHECK(DivergentMembers(1, {{1, hash(7)}, {2, hash(7)}, {3, hash(7)}}).empty());
  CHECK(DivergentMembers(1, {{1, hash(7)}, {2, hash(8)}, {3, hash(7)}}) ==
        std::vector<MemberId>{2});
  CHECK(DivergentMembers(1, {{1, hash(7)}, {2, hash(8)}, {3, hash(8)}}) ==
        std::vector<MemberId>{1});
  CHECK(DivergentMembers(1, {{1, hash(7)}, {2, hash(8)}}) == std::vector<MemberId>{2});
  CHECK(DivergentMembers(2, {{1, hash(7)}, {2, hash(8)}}) == std::vector<MemberId>{1});
  std::map<MemberId, StateHash> answers = {{1, hash(7)}, {2, hash(8)}, {3, hash(7)}};
  CHECK(IsOutvoted(2, {.voters = {1, 2, 3}}, answers));
  CHECK_FALSE(IsOutvoted(1, {.voters = {1, 2, 3}}, answers));
  CHECK_FALSE(IsOutvoted(2, {.voters = {1, 2}, .learners = {3}}, answers));
  CHECK_FALSE(IsOutvoted(2, {.voters = {1, 2, 3, 4, 5}}, answers));
  // Two copies of one state are one witness, also if their source has left.
  answers[1].add_sources(9);
  answers[3].add_sources(9);
  CHECK_FALSE(IsOutvoted(2, {.voters = {1, 2, 3}}, answers));
  CHECK_FALSE(IsOutvoted(2, {.voters = {1}, .learners = {2, 3}}, answers));
  answers[4] = hash(7);
  CHECK(IsOutvoted(2, {.voters = {1, 2, 3}, .learners = {4}}, answers));
  answers[2].set_version("another release");
  CHECK_FALSE(IsOutvoted(2, {.voters = {1, 2, 3}}, answers));
  // A hash of another log index or compaction is ignored.
  CHECK(DivergentMembers(1, {{1, hash(7)}, {2, hash(8, 5, 2)}}).empty());
  CHECK(DivergentMembers(1, {{1, hash(7)}, {2, hash(8, 4, 1)}}).empty());
}

TEST_CASE("a lease outlives its leader, and ends on all members at one revision") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Do("a", GrantCommand(7, 10));
  for (const char* key : {"x", "y"}) nodes.Do("b", PutCommand(key, "1", 7));
  nodes.runtime().RunFor(absl::Seconds(8));
  const absl::Duration renewed = nodes.runtime().Uptime();
  for (const char* at : {"a", "b", "c"}) {
    CHECK(nodes.Renew(at, 7, absl::Seconds(5)).seconds.at(0) == 10);
    CHECK(nodes.Renew(at, 8, absl::Seconds(5)).seconds.at(0) == std::nullopt);
  }
  const std::string first = nodes.LeaderName();
  nodes.Crash(first);
  nodes.runtime().RunFor(renewed + absl::Seconds(10) - nodes.runtime().Uptime());
  CHECK(nodes.Get(nodes.LeaderName(), "x") == "1");
  REQUIRE(nodes.runtime().RunUntil([&] { return nodes.AllEmpty(); }, absl::Seconds(30)));
  nodes.Start(first);
  REQUIRE(nodes.AwaitStarted(first));
  REQUIRE(nodes.runtime().RunUntil([&] { return nodes.AllEmpty(); }, absl::Seconds(30)));
  // Two puts, and one revision for both deletions.
  CHECK(nodes.node(first).store().applied_state().revision == 4);
}

TEST_CASE("a leader that has paused its leases renews them, and counts on from where it stopped") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  for (const int64_t lease : {7, 8}) nodes.Do("a", GrantCommand(lease, 10));
  nodes.Do("a", PutCommand("k", "1", 7));
  nodes.runtime().RunFor(absl::Seconds(4));
  LeaseManager& leases = nodes.Leader()->leases();
  leases.SetPaused(true);
  nodes.runtime().RunFor(absl::Minutes(1));
  for (const char* at : {"a", "b", "c"}) {
    const LeaseResult renewal = nodes.Renew(at, 8, absl::Seconds(5));
    REQUIRE(renewal.error == ReplicaError::kNone);
    CHECK(renewal.seconds.at(0) == 10);
  }
  leases.SetPaused(false);
  nodes.runtime().RunFor(absl::Seconds(5));
  CHECK(nodes.Get("a", "k") == "1");
  nodes.runtime().RunFor(absl::Seconds(2));
  CHECK(nodes.Get("a", "k").empty());
}

TEST_CASE("a leader that is cut off renews nothing, and the next one does") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Do("a", GrantCommand(7, 30));
  const std::string cut = nodes.LeaderName();
  CHECK(nodes.Renew(cut, 7, absl::Seconds(5)).seconds.at(0) == 30);
  nodes.hub().Cut(UrlOf(cut));
  // It still believes that it leads.
  CHECK(nodes.node(cut).replica().leading());
  CHECK(nodes.Renew(cut, 7, absl::Seconds(20)).error != ReplicaError::kNone);
  const std::string other = cut == "a" ? "b" : "a";
  CHECK(nodes.Renew(other, 7, absl::Seconds(20)).seconds.at(0) == 30);
  nodes.hub().Heal();
  CHECK(nodes.Renew(cut, 7, absl::Seconds(20)).seconds.at(0) == 30);
}

TEST_CASE("a partial revocation is final, and the same or the next leader finishes it") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Do("a", GrantCommand(7, 900));
  for (int key = 0; key < 34; ++key) {
    nodes.Do("a", PutCommand(std::to_string(key), std::string(size_t{1} << 20, 'v'), 7));
  }
  etcdserverpb::LeaseRevokeRequest revoke;
  revoke.set_id(7);
  absl::Status first_part;
  nodes.Leader()->replica().Propose(
      EncodeCommand(kvd::internal::LEASE_REVOKE, revoke.SerializeAsString()), absl::Seconds(5),
      [&](const ProposalResult& result) { first_part = result.reply.status; });
  REQUIRE(nodes.runtime().RunUntil([&] { return first_part == LeaseHasMoreError(); },
                                   absl::Seconds(5)));
  const std::string leader = nodes.LeaderName();
  const std::string other = leader == "a" ? "b" : "a";
  if (GENERATE(false, true)) nodes.Crash(leader);
  CHECK_FALSE(nodes.Renew(other, 7, absl::Seconds(20)).seconds.at(0));
  const auto is_finished = [&] { return nodes.node(other).store().applied_state().keys == 0; };
  CHECK(nodes.runtime().RunUntil(is_finished, absl::Seconds(5)));
}

TEST_CASE("a long lease does not start over with every leader, unless it is renewed") {
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  nodes.Do("a", GrantCommand(7, 900));
  nodes.Do("a", PutCommand("k", "1", 7));
  absl::Duration began = nodes.runtime().Uptime();
  const auto change_leader = [&] {
    const std::string leader = nodes.LeaderName();
    nodes.Crash(leader);
    nodes.Start(leader);
    REQUIRE(nodes.AwaitStarted(leader));
    nodes.LeaderName();
  };
  nodes.runtime().RunFor(absl::Seconds(320));
  REQUIRE(nodes.Leader()->store().mvcc()->FindLease(7)->remaining > 0);
  change_leader();
  // The full TTL is restored in the log before the renewal is acknowledged.
  CHECK(nodes.Renew("a", 7, absl::Seconds(20)).seconds.at(0) == 900);
  change_leader();
  CHECK(nodes.runtime().RunUntil(
      [&] { return nodes.Leader()->store().mvcc()->FindLease(7)->remaining == 0; },
      absl::Seconds(1)));
  began = nodes.runtime().Uptime();
  for (int i = 0; i < 3; ++i) {
    nodes.runtime().RunFor(absl::Seconds(320));
    change_leader();
  }
  REQUIRE(nodes.runtime().RunUntil([&] { return nodes.AllEmpty(); }, absl::Seconds(330)));
  CHECK(nodes.runtime().Uptime() - began >= absl::Seconds(900));
}

TEST_CASE("leases that end together are gone together") {
  constexpr int kLeases = 1300;
  Nodes nodes({"a", "b", "c"});
  nodes.StartAll();
  nodes.AwaitAllServe();
  int open = 0;
  const auto ask = [&](std::string command) {
    ++open;
    nodes.Leader()->replica().Propose(std::move(command), absl::Seconds(10),
                                      [&open](const ProposalResult& result) {
                                        CHECK(result.error == ReplicaError::kNone);
                                        CHECK(result.reply.status.ok());
                                        --open;
                                      });
  };
  const absl::Duration began = nodes.runtime().Uptime();
  for (int id = 1; id <= kLeases; ++id) ask(GrantCommand(id, 60));
  for (int id = 1; id <= kLeases; ++id) ask(PutCommand("k" + std::to_string(id), "v", id));
  REQUIRE(nodes.runtime().RunUntil([&open] { return open == 0; }));
  nodes.runtime().RunFor(began + absl::Seconds(60) - nodes.runtime().Uptime());
  CHECK(nodes.Leader()->store().applied_state().keys == kLeases);
  REQUIRE(nodes.runtime().RunUntil([&] { return nodes.AllEmpty(); }, absl::Seconds(30)));
  CHECK(nodes.Leader()->store().applied_state().revision == 1 + 2 * kLeases);
}

}  // namespace
}  // namespace kv::test
