#include "tests/sim/backups.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "proto/kvd/v1/admin.pb.h"
#include "server/ops/backup/node_backup.h"
#include "tests/sim/blocking_sequence.h"

namespace kv::sim {
namespace {

constexpr uint64_t kAmpleSpareBytes = uint64_t{1} << 30;

bool UploadsAlone(const Host& host) {
  return host.serving() && host.BackupStatus().uploads_alone();
}

// Sizes by name.
std::map<std::string, uint64_t> JournalFilesOf(const Host& host) {
  const std::string directory = "/data/member/outgoing";
  std::map<std::string, uint64_t> files;
  if (!host.serving() || host.process->runtime->paused()) return files;
  rocksdb::Env* const env = host.disk->env();
  for (const auto& name : ListDirectory(env, directory).value_or(std::vector<std::string>())) {
    if (!name.starts_with("journal-")) continue;
    files[name] = FileBytes(env, fmt::format("{}/{}", directory, name)).value_or(0);
  }
  return files;
}

}  // namespace

// The store as one host reaches it, and the other facts about that host.
class Backups::Access final : public ObjectStore {
 public:
  Access(Backups* backups, const Host* host)
      : backups_(*backups), scheduler_(backups->scheduler_), host_(host) {}

  absl::Status Put(const std::string& name, const Source& source) override {
    ASSIGN_OR_RETURN(std::string bytes, test::ReadSource(source));
    if (scheduler_.now() < backups_.full_until_) return absl::ResourceExhaustedError("store full");
    return Change(name, std::move(bytes));
  }
  absl::Status Delete(const std::string& name) override { return Change(name, std::nullopt); }
  absl::Status Get(const std::string& name, const Sink& sink) override {
    return Call([&] { return backups_.checker_.contents().Get(name, sink); });
  }
  absl::Status List(const std::string& folder, const std::string& after,
                    const Visit& visit) override {
    return Call([&] { return backups_.checker_.contents().List(folder, after, visit); });
  }
  std::string UrlOf(std::string_view name) const override { return std::string(name); }

  absl::Time Now() const { return TimeOfDay(scheduler_.now() + clock_error); }
  void SetClock(Time error_max) {
    clock_error = error_max / 1000 * (static_cast<Time>(scheduler_.Below(2001)) - 1000);
    backups_.checker_.AllowClockError(absl::Nanoseconds(clock_error));
  }

  Time away_until = 0;
  Time clock_error = 0;
  uint64_t spare_bytes = kAmpleSpareBytes;
  std::map<std::string, uint64_t> journal;  // At the last look.

 private:
  // The way of a request or of its response. The process may end meanwhile.
  absl::Status Travel() {
    const BackupsOptions& options = backups_.options_;
    if (!BlockingSequence::Block(backups_.faulty_ ? scheduler_.Draw(options.latency) : 0)) {
      return absl::CancelledError("the process has ended");
    }
    const bool lost = backups_.faulty_ &&
                      (scheduler_.now() < away_until || scheduler_.Permille(options.loss_permille));
    return lost ? absl::UnavailableError("the store does not respond") : absl::OkStatus();
  }

  absl::Status Call(const std::function<absl::Status()>& request) {
    RETURN_IF_ERROR(Travel());
    absl::Status response = request();
    RETURN_IF_ERROR(Travel());
    return response;
  }

  absl::Status Change(const std::string& name, std::optional<std::string> bytes) {
    if (!BlockingSequence::Block(0)) return absl::CancelledError("the process has ended");
    auto arrive = [this, name, bytes = std::move(bytes)](std::string_view how) mutable {
      if (backups_.cluster_.tracing()) {
        backups_.cluster_.Note(host_,
                               fmt::format("{}{} {}", bytes ? "puts" : "deletes", how, name));
      }
      if (name.ends_with(backup::kHeadObject)) ++backups_.heads_;
      backups_.checker_.Change(name, std::move(bytes));
    };
    absl::Status sent = Travel();
    if (sent.ok()) {
      arrive("");
      return Travel();
    }
    if (scheduler_.Permille(backups_.options_.late_permille)) {
      const Time when =
          scheduler_.now() +
          scheduler_.Draw({.spread = kSecond, .tail_permille = 500, .tail = 8 * kSecond});
      backups_.late_until_ = std::max(backups_.late_until_, when);
      scheduler_.At(when, std::bind_front(std::move(arrive), " late"));
    }
    return sent;
  }

  Backups& backups_;
  Scheduler& scheduler_;
  const Host* const host_;
};

Backups::Backups(Cluster* cluster, const Operations* history, const BackupsOptions& options)
    : cluster_(*cluster),
      scheduler_(cluster->scheduler()),
      options_(options),
      checker_(cluster, history, &keys_, options.member.retention) {
  if (options_.encrypted) AddKey();
  cluster_.configure = std::bind_front(&Backups::Configure, this);
}

Backups::~Backups() = default;

Backups::Access& Backups::AccessOf(const Host& host) {
  std::unique_ptr<Access>& access = accesses_[host.number];
  if (access == nullptr) {
    access = std::make_unique<Access>(this, &host);
    access->SetClock(options_.clock_skew);
  }
  return *access;
}

void Backups::Configure(const Host& host, NodeConfig& config) {
  Access& access = AccessOf(host);
  host.disk->AddLastingFile();
  backup::Options member = options_.member;
  member.store = &access;
  member.read_keys = [this] { return keys_; };
  config.member.now = member.now = [&access] { return access.Now(); };
  member.spare_bytes = [&access] { return access.spare_bytes; };
  member.verify = [this, &access](uint64_t, const std::string&, absl::Duration correction,
                                  const auto& wanted) {
    absl::Status status = Verify(access, correction, wanted);
    // Another member may delete expired objects during a slow verification.
    if (absl::IsDataLoss(status) && !checker_.tampered() &&
        Message(status).find("is missing") == std::string::npos) {
      FailRun(fmt::format("a verification found damage: {}", Message(status)));
    }
    return status;
  };
  backup::AddToNode(std::move(member), config);
}

absl::Status Backups::Verify(Access& access, absl::Duration clock_correction,
                             const std::function<bool()>& wanted) {
  ASSIGN_OR_RETURN(auto planner, backup::Planner::Open({&access, cluster_.id(), keys_}));
  RETURN_IF_ERROR(planner.Inspect().status());
  ScratchDisk scratch;
  backup::ReplayOptions options = scratch.ForReplay(cluster_);
  options.verify = true;
  options.progress = [&wanted](std::string_view, uint64_t, uint64_t) {
    return wanted() ? absl::OkStatus() : absl::CancelledError("it was cancelled");
  };
  ASSIGN_OR_RETURN(const auto replay, backup::Replay::Run(planner, options));
  return replay->RecordVerification(access.Now() + clock_correction);
}

void Backups::AddKey() {
  key_file_.insert(0, "\n");
  for (int i = 0; i < 4; ++i) key_file_.insert(0, fmt::format("{:016x}", scheduler_.Draw()));
  keys_ = backup::Keyring::Parse(key_file_).value();
}

void Backups::Start() {
  faulty_ = true;
  NextFault();
  WatchJournals();
}

// The clocks stay wrong.
void Backups::Heal() {
  faulty_ = false;
  full_until_ = 0;
  for (const auto& [number, access] : accesses_) access->spare_bytes = kAmpleSpareBytes;
}

void Backups::NextFault() {
  scheduler_.After(scheduler_.Draw(options_.between_faults), [this] {
    if (!faulty_) return;
    if (std::ranges::count_if(cluster_.hosts(), UploadsAlone) > 1) {
      FailRun("the status says that the members do not share their store");
    }
    Host* host = cluster_.HostOf(checker_.head().uploader);
    if (host == nullptr || scheduler_.Below(3) == 0) host = cluster_.DrawServing();
    const Time span =
        scheduler_.Draw({.spread = 2 * kSecond, .tail_permille = 200, .tail = 6 * kSecond});
    if (host != nullptr) DoFault(*host, scheduler_.now() + span);
    if (scheduler_.Below(3) == 0) checker_.RestoreSomePoint();
    NextFault();
  });
}

void Backups::DoFault(Host& host, Time until) {
  Access& access = AccessOf(host);
  const auto note = [&](const char* text) {
    if (cluster_.tracing()) cluster_.Note(&host, text);
  };
  switch (scheduler_.Below(9)) {
    case 0:
      for (const auto& [number, other] : accesses_) other->away_until = until;
      return note("and all others lose the store");
    case 1:
      for (const auto& [number, other] : accesses_) other->away_until = until + 2 * kSecond;
      access.away_until = 0;
      cluster_.Isolate(host);
      return note("is isolated, and no other host reaches the store");
    case 2:
      full_until_ = until;
      return note("and all others find the store full");
    case 3:
      if (!options_.encrypted) return;
      AddKey();
      return note("and all others get a new key");
    case 4:
      access.spare_bytes = scheduler_.Below(2) == 0 ? kAmpleSpareBytes : scheduler_.Below(8000);
      return note("has another amount of spare disk space");
    case 5:
    case 6:
      if (options_.clock_jump == 0) return;
      access.SetClock(options_.clock_jump);
      return note("has a clock that jumps");
    default:
      access.away_until = until;
      return note("loses the store");
  }
}

// Files are deleted by a later task, so only those count that were also there at the last look.
void Backups::WatchJournals() {
  for (const Host& host : cluster_.hosts()) {
    Access& access = AccessOf(host);
    uint64_t total = 0;
    for (const auto& [name, bytes] : std::exchange(access.journal, JournalFilesOf(host))) {
      if (access.journal.contains(name)) total += bytes;
    }
    if (total > options_.member.journal_bytes_max) {
      FailRun(fmt::format("the journal of {} has grown to {} bytes", host.name, total));
    }
  }
  if (faulty_) scheduler_.After(kSecond, [this] { WatchJournals(); });
}

bool Backups::HasCaughtUp() {
  return scheduler_.now() > late_until_ &&
         checker_.head().restorable.index == cluster_.invariants().last_committed();
}

void Backups::AwaitVerified(const std::function<void()>& meanwhile) {
  const Index wanted = cluster_.invariants().last_committed();
  cluster_.Await(
      "the backup to catch up and be verified",
      [&] {
        meanwhile();
        return HasCaughtUp() && checker_.verified_through() >= wanted;
      },
      60 * kSecond);
}

void Backups::CheckTampering() {
  checker_.Tamper();
  // That is the time for two checks of the objects, a new base, and the rounds that publish it.
  scheduler_.RunFor(
      absl::ToInt64Nanoseconds(options_.member.retention / 4 + 8 * options_.member.interval) +
      kSecond);
  checker_.CheckStatus(cluster_.AwaitLeader());
}

// Bases are made until the older states have expired.
void Backups::CheckIdle(const std::function<void()>& meanwhile) {
  const backup::Options& member = options_.member;
  const absl::Duration quiet =
      member.retention / 2 + 2 * member.heartbeat_interval + 2 * member.interval;
  const Time span = absl::ToInt64Nanoseconds(quiet);
  Time since = scheduler_.now();
  heads_ = 0;
  cluster_.Await(
      "an idle cluster to stop its uploads",
      [&] {
        meanwhile();
        if (!HasCaughtUp() || checker_.last_upload() > since) {
          since = scheduler_.now();
          heads_ = 0;
        }
        return scheduler_.now() > since + span;
      },
      60 * kSecond + 4 * span);
  // The head also gets the last hash, and the time of each verification.
  const int64_t most = 5 + quiet / member.heartbeat_interval + 2 * (quiet / member.verify_interval);
  if (std::cmp_greater(heads_, most) || (heads_ == 0 && options_.clock_jump == 0)) {
    FailRun(fmt::format("an idle cluster wrote {} heads in {} ms", heads_, span / kMillisecond));
  }
  for (const Host& host : cluster_.hosts()) {
    if (!JournalFilesOf(host).empty()) FailRun(host.name + " keeps a journal of stored entries");
  }
}

}  // namespace kv::sim
