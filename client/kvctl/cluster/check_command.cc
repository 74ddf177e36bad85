// The command `kvctl check cluster`: an end-to-end test of a running cluster.
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <map>
#include <set>
#include <thread>

#include "base/url.h"
#include "client/cpp/admin_methods.h"
#include "client/cpp/watcher.h"
#include "client/kvctl/cli/periodic.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/survey.h"

namespace kv::kvctl {
namespace {

struct Advice {
  std::string topic;  // The name of a row of the checklist, or "unknown" if facts are missing.
  std::string text;   // The finding and the next step.
};

bool RunsInPod(const kvd::v1::MemberStatus& member) {
  return !member.settings().kubernetes_statefulset().empty();
}

void AdviseOnVoters(const pb::MemberListResponse& list, bool in_pods, std::vector<Advice>& advice) {
  std::map<std::string, int> hosts;
  int voters = 0;
  for (const pb::Member& member : list.members()) {
    if (member.islearner() || member.peerurls().empty()) continue;
    ++voters;
    const absl::StatusOr<Url> url = ParseUrlOrSocket(member.peerurls(0));
    if (url.ok()) ++hosts[url->IsLocal() ? "localhost" : url->host];
  }
  if (voters < 3 || voters % 2 == 0) {
    advice.push_back(
        {"voters", fmt::format("the number of voters is {}; {} 3 or 5", voters,
                               in_pods ? "set the Helm value replicaCount to" : "run")});
  }
  for (const auto& [host, count] : hosts) {
    if (count == 1) continue;
    advice.push_back(
        {"machines", fmt::format("{} voters run on {}; give each its own machine", count, host)});
  }
}

// Reports voters that share a Kubernetes node. Their peer URLs don't reveal that, because each pod
// has its own host name.
void AdviseOnNodes(const kvd::v1::ClusterStatusResponse& cluster, std::vector<Advice>& advice) {
  std::map<std::string, std::vector<std::string>> nodes;
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    if (member.voter()) nodes[member.settings().kubernetes_node()].push_back(member.name());
  }
  for (const auto& [node, names] : nodes) {
    if (node.empty() || names.size() == 1) continue;
    advice.push_back(
        {"machines", fmt::format("{} voters run on node {}; provide a node for each voter, then "
                                 "set the Helm value spread.mode=hard; a pod with a local volume "
                                 "moves only if you replace that volume ({})",
                                 names.size(), node, fmt::join(names, ", "))});
  }
}

void AdviseOnSettings(const kvd::v1::ClusterStatusResponse& cluster, std::vector<Advice>& advice) {
  // Maps each (topic, text) to the members it applies to, so that it is reported only once.
  std::map<std::pair<std::string, std::string>, std::vector<std::string>> findings;
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    const auto expect = [&](bool good, const char* topic, const std::string& text) {
      if (!good) findings[{topic, text}].push_back(member.name());
      return good;
    };
    if (!expect(member.has_settings(), "unknown",
                "cannot check the settings of a member that is down")) {
      continue;
    }
    const kvd::v1::MemberSettings& settings = member.settings();
    // For a pod, name the Helm value instead of the flag, because the chart sets these flags itself
    // and rejects them in `config`.
    const auto set = [&](const std::string& flags, const std::string& value) {
      return "; set " + (RunsInPod(member) ? "the Helm value " + value : flags);
    };
    const std::string in_order =
        " as in docs/operate/kubernetes-security.md#secure-a-running-application";
    expect(settings.authenticates_peers(), "peers",
           "the peer port accepts unauthenticated connections" +
               set("--peer-secret-file", "peer.secretName"));
    expect(settings.client_tls(), "tls",
           "clients connect without TLS" +
               set("--cert-file and --key-file, and use https:// URLs", "tls.client" + in_order));
    expect(settings.authenticates_clients(), "login",
           "client authentication is disabled" +
               set("--auth-root-password-file", "auth.enabled=true" + in_order));
    expect(settings.auto_compaction(), "compaction",
           "the history grows until a client compacts it" +
               set("--auto-compaction-retention=1h", "config.auto-compaction-retention=1h") +
               ", unless the client is Kubernetes");
    if (!expect(member.has_backup(), "backup",
                "there is no continuous backup" + set("--backup-url", "backup.url"))) {
      continue;
    }
    expect(member.backup().encrypted(), "backup-key",
           "the backup is not encrypted" + set("--backup-key-file", "backup.secretName"));
  }
  for (const auto& [what, names] : findings) {
    advice.push_back({what.first, fmt::format("{} ({})", what.second, fmt::join(names, ", "))});
  }
}

// Compares a cluster with the checklist in docs/operate/production.md.
std::vector<Advice> ProductionAdvice(
    const pb::MemberListResponse& list,
    const absl::StatusOr<kvd::v1::ClusterStatusResponse>& cluster) {
  std::vector<Advice> advice;
  if (list.members().empty()) return advice;  // The cluster has not answered.
  const bool in_pods = cluster.ok() && std::ranges::any_of(cluster->members(), RunsInPod);
  AdviseOnVoters(list, in_pods, advice);
  if (!cluster.ok()) {
    advice.push_back(
        {"unknown", fmt::format("the settings were not checked: {}", Message(cluster.status()))});
    return advice;
  }
  AdviseOnNodes(*cluster, advice);
  AdviseOnSettings(*cluster, advice);
  if (cluster->has_backup() && cluster->backup().verified_time() == 0) {
    advice.push_back({"verification",
                      fmt::format("the backup has never been verified; run `kvctl backup verify`{}",
                                  in_pods ? " in a pod" : "")});
  }
  for (const kvd::v1::Problem& problem : cluster->problems()) {
    advice.push_back({"problems", problem.summary() + "; see `kvctl status`"});
  }
  return advice;
}

struct ClusterCheckArguments : Arguments {
  int64_t members = Bind(&members, "members", "expected number of voting members (0: any)", "0");
};

class ClusterCheck {
 public:
  ClusterCheck(const ClusterCheckArguments& arguments, const Session& session)
      : arguments_(arguments),
        session_(session),
        key_(fmt::format("/kvctl-check-cluster/{}-{}", getpid(),
                         std::chrono::system_clock::now().time_since_epoch().count())) {}

  Exit Run() {
    CheckMembers();
    if (Write()) {
      ReadAtEndpoints();
      Delete();
      Watch();
      CheckReplication();
      CheckBackup();
    }
    for (const auto& [topic, advice] : ProductionAdvice(list_, cluster_.diagnosis)) {
      const std::string text = WithClusterFlags(advice);
      PrintResult(arguments_, fmt::format("ADVICE: {}: {}\n", topic, text),
                  {{"topic", topic}, {"advice", text}});
    }
    PrintResult(arguments_, passed_ ? "PASS\n" : "FAIL\n", {{"passed", passed_}});
    return passed_ ? kOk : failure_code_;
  }

 private:
  void Report(bool good, const std::string& finding) {
    const std::string text = WithClusterFlags(finding);
    passed_ = passed_ && good;
    PrintResult(arguments_, fmt::format("{}: {}\n", good ? "PASS" : "FAIL", text),
                {{"passed", good}, {"test", text}});
  }

  void Note(const std::string& note) const {
    const std::string text = WithClusterFlags(note);
    PrintResult(arguments_, fmt::format("NOTE: {}\n", text), {{"note", text}});
  }

  void CheckMembers() {
    pb::MemberListRequest request;
    request.set_linearizable(true);
    auto list = session_.Call(client::kMemberList, request);
    if (!list.ok()) {
      failure_code_ = ExitCodeOf(list.status);
      return Report(false, "cannot list the members: " + ErrorText(list));
    }
    int64_t voters = 0;
    for (const pb::Member& member : list.response.members()) {
      if (member.name().empty()) {
        Report(false, fmt::format("member {:x} was added but has not started", member.id()));
      } else if (member.islearner()) {
        PrintResult(arguments_, fmt::format("NOTE: {} is a learner\n", member.name()),
                    {{"learner", member.name()}});
      } else {
        ++voters;
      }
    }
    if (arguments_.members == 0) {
      Report(voters > 0, fmt::format("the cluster has {} voting members", voters));
    } else {
      Report(voters == arguments_.members,
             fmt::format("the cluster has {} voting members, expected {}", voters,
                         arguments_.members));
    }
    const absl::StatusOr<ClusterSurvey> cluster = SurveyCluster(session_);
    if (!cluster.ok()) return Report(false, Text(cluster.status()));
    CheckLeader(*cluster);
    list_ = list.response;
    cluster_ = *cluster;
    const absl::Status& diagnosed = cluster_.diagnosis.status();
    if (!diagnosed.ok() && !absl::IsUnimplemented(diagnosed)) {
      Report(false, "cannot get the cluster status: " + Text(diagnosed));
    }
  }

  static std::string Label(const MemberSurvey& line) {
    if (line.id == 0) return line.endpoint;
    return fmt::format("member {}{}", line.name.empty() ? fmt::format("{:x}", line.id) : line.name,
                       line.endpoint.empty() ? "" : " at " + line.endpoint);
  }

  void CheckLeader(const ClusterSurvey& cluster) {
    std::set<uint64_t> leaders;
    std::string_view who = "members";
    for (const MemberSurvey& line : cluster.members) {
      if (!line.status) {
        who = "members that responded";
        const std::string text = fmt::format("no status from {}: {}", Label(line), Errors(line));
        if (line.asked) {
          Report(false, text);
        } else {
          Note(text);
        }
        continue;
      }
      leaders.insert(line.status->leader());
      if (const std::string errors = Errors(line); !errors.empty()) {
        Report(false, fmt::format("member {} reports: {}", line.name, errors));
      }
    }
    if (!cluster.any_status) return Report(false, "the leader is unknown");
    const bool leader_agreed = leaders.size() == 1 && !leaders.contains(0);
    Report(leader_agreed,
           leader_agreed ? fmt::format("all {} agree on the leader {:x}", who, *leaders.begin())
                         : fmt::format("the {} do not agree on a leader", who));
  }

  bool Write() {
    pb::PutRequest request;
    request.set_key(key_);
    request.set_value(key_);
    auto put = session_.Call(client::kPut, request);
    revision_ = put.response.header().revision();
    Report(put.ok(), put.ok() ? fmt::format("wrote {} at revision {}", key_, revision_)
                              : "the write failed: " + ErrorText(put));
    return put.ok();
  }

  // Reads the test key at a member. A learner serves only serializable reads, which may be stale,
  // so it is polled until it has the write or --command-timeout expires.
  client::CallResult<pb::RangeResponse> ReadAt(client::RpcClient& member, bool learner) const {
    constexpr std::chrono::milliseconds kLearnerPollInterval(50);
    pb::RangeRequest request;
    request.set_key(key_);
    request.set_serializable(learner);
    const auto began = std::chrono::steady_clock::now();
    for (;;) {
      auto read =
          member.CallAndWait(client::kRange, request, {.timeout = session_.call_options().timeout});
      const bool behind = learner && read.ok() && read.response.header().revision() < revision_;
      const absl::Duration waited = absl::FromChrono(std::chrono::steady_clock::now() - began);
      if (!behind || waited >= session_.call_options().timeout) return read;
      std::this_thread::sleep_for(kLearnerPollInterval);
    }
  }

  void ReadAtEndpoints() {
    for (const MemberSurvey& line : cluster_.members) {
      if (!line.status || !line.connection) continue;
      const std::string& endpoint = line.endpoint;
      // A standby is a learner that serves clients like a follower, including linearizable reads.
      const auto read =
          ReadAt(*line.connection, /*learner=*/line.status->islearner() && !line.standby);
      const bool found = read.ok() && read.response.kvs_size() == 1 &&
                         read.response.kvs(0).value() == key_ &&
                         read.response.kvs(0).mod_revision() == revision_;
      if (found) {
        Report(true, fmt::format("read it at {}", endpoint));
      } else if (read.ok()) {
        Report(false, fmt::format("the read at {} did not return the written value", endpoint));
      } else {
        Report(false, fmt::format("the read failed: {}", ErrorText(read)));
      }
    }
  }

  void Delete() {
    pb::DeleteRangeRequest request;
    request.set_key(key_);
    auto gone = session_.Call(client::kDeleteRange, request);
    Report(gone.ok() && gone.response.deleted() == 1,
           gone.ok() ? "deleted the key" : "the deletion failed: " + ErrorText(gone));
  }

  void Watch() {
    pb::WatchCreateRequest request;
    request.set_key(key_);
    request.set_start_revision(revision_);
    client::Watcher watcher(session_.rpc(), request);
    const std::jthread timeout =
        RunEvery(session_.call_options().timeout, [&] { watcher.Cancel(); });
    std::string seen;  // One letter per event: 'p' for a put, 'd' for a deletion.
    while (seen.size() < 2) {
      const auto update = watcher.Next();
      if (!update || update->canceled()) break;
      for (const auto& event : update->events()) {
        seen += event.type() == mvccpb::Event::PUT ? 'p' : 'd';
      }
    }
    Report(seen == "pd", seen == "pd"
                             ? "a watch reported the write and the deletion"
                             : "a watch did not report the write and the deletion in time");
  }

  // Polls the cluster status until `done` returns true for it. Returns false after the timeout.
  bool AwaitDiagnosis(absl::Duration timeout, const auto& done) {
    const auto deadline = std::chrono::steady_clock::now() + absl::ToChronoNanoseconds(timeout);
    while (!done(*cluster_.diagnosis)) {
      if (std::chrono::steady_clock::now() >= deadline) return false;
      std::this_thread::sleep_for(std::chrono::milliseconds(250));
      auto answer = session_.rpc()->CallAndWait(client::kClusterStatus, {}, {.diagnose = false});
      if (answer.ok()) cluster_.diagnosis = std::move(answer.response);
    }
    return true;
  }

  // Checks that the write reached the members outside --endpoints. kvctl cannot read from them, so
  // it compares their revisions in the cluster status.
  void CheckReplication() {
    for (const MemberSurvey& line : cluster_.members) {
      if (!line.status || line.connection) continue;
      const bool applied = AwaitDiagnosis(session_.call_options().timeout, [&](const auto& now) {
        const auto member = std::ranges::find(now.members(), line.id, &kvd::v1::MemberStatus::id);
        return member != now.members().end() && member->revision() >= revision_;
      });
      Report(applied, Label(line) + (applied ? " has applied the write"
                                             : " did not confirm the write in time"));
    }
  }

  // Waits until the test write is in the continuous backup. Checking for errors alone is not
  // enough, because a new cluster may not have tried an upload yet. An error doesn't end the wait,
  // because the next upload may succeed.
  void CheckBackup() {
    if (!cluster_.diagnosis.ok() || !cluster_.diagnosis->has_backup()) return;
    FlushOutput().IgnoreError();
    const absl::Duration timeout = session_.TimeoutOr(absl::Seconds(30));
    const auto backup_fails = [](const auto& member) { return !member.backup().error().empty(); };
    const bool uploaded = AwaitDiagnosis(timeout, [&](const auto& now) {
      return now.backup().restorable_revision() >= revision_ &&
             std::ranges::none_of(now.members(), backup_fails);
    });
    if (uploaded) return Report(true, "the backup contains the write");
    const auto& members = cluster_.diagnosis->members();
    if (const auto member = std::ranges::find_if(members, backup_fails); member != members.end()) {
      return Report(false, fmt::format("the backup is failing on {}: {}", member->name(),
                                       member->backup().error()));
    }
    // The backup's ID (its timeline) is known only after the first requests to the backup store
    // have completed. If it is missing and nothing is restorable, the store has not responded.
    const kvd::v1::ContinuousBackup& backup = cluster_.diagnosis->backup();
    if (backup.timeline() == 0 && backup.restorable_time() == 0) {
      return Report(
          false,
          fmt::format("the backup store {} is not responding; check that the members can reach it",
                      backup.url()));
    }
    Note("the backup reports no error, but does not contain the write yet; see `kvctl status`");
  }

  const ClusterCheckArguments& arguments_;
  const Session& session_;
  const std::string key_;
  pb::MemberListResponse list_;
  ClusterSurvey cluster_;
  int64_t revision_ = 0;
  bool passed_ = true;
  Exit failure_code_ = kError;
};

Outcome CheckCluster(const ClusterCheckArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  return ClusterCheck(arguments, session).Run();
}

}  // namespace

Command CheckCommand() {
  const Command cluster{
      .name = "cluster",
      .summary = "Run an end-to-end test of members, reads, writes and watches",
      .text =
          "Checks that all members respond and agree on the leader. Then writes a key,\n"
          "reads it from each endpoint, deletes it, and checks that a watch reports both\n"
          "changes. It also checks that members not listed in --endpoints have applied the\n"
          "write. If continuous backup is enabled, the command waits up to 30s (or\n"
          "--command-timeout) for the upload, and fails if the backup isn't working.\n\n"
          "Finally, it prints an ADVICE line wherever the cluster deviates from the\n"
          "checklist in docs/operate/production.md. The exit code is 1 if any test fails;\n"
          "advice doesn't affect it.\n\n"
          "Examples:\n"
          "  kvctl check cluster --members 3",
      .run = CheckCluster};
  return {.name = "check",
          .summary = "Test that the cluster works",
          .children = {cluster, UnsupportedEtcdctlCommand("perf"),
                       UnsupportedEtcdctlCommand("datascale")}};
}

}  // namespace kv::kvctl
