#include <fmt/format.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <condition_variable>
#include <cstdio>
#include <cstring>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <utility>
#include <vector>

#include "absl/cleanup/cleanup.h"
#include "base/owned_path.h"
#include "client/cpp/admin_methods.h"
#include "client/cpp/native_methods.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/keys/bulk_writes.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/import_progress.h"
#include "client/kvctl/keys/import_tree.h"
#include "client/kvctl/keys/put_command.h"
#include "client/kvctl/output/config_tree.h"
#include "client/kvctl/output/json_lines.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

using Clock = std::chrono::steady_clock;

// Puts in flight are bounded in bytes as well as in number.
constexpr size_t kInflightPutsMax = 512;
constexpr size_t kInflightBytesMax = 32 << 20;
// The limits of one transaction, which are well within kvd's defaults.
constexpr size_t kBatchPutsMax = 100;
constexpr size_t kBatchBytesMax = 128 << 10;
constexpr auto kPutRetryDelay = std::chrono::milliseconds(100);
constexpr auto kTickInterval = std::chrono::milliseconds(200);  // For redraws and signal checks.
constexpr auto kSaveInterval = std::chrono::seconds(1);

std::string RefusedPutText(const std::string& file, uint64_t line, const absl::Status& status,
                           const ImportedPair& pair) {
  return fmt::format("{}:{}: {} (key {}, value of {} bytes)", file, line, Text(status),
                     GoQuoted(pair.key.substr(0, 64)), pair.value.size());
}

double Seconds(Clock::duration duration) { return std::chrono::duration<double>(duration).count(); }

size_t BytesOf(const ImportedPair& pair) { return pair.key.size() + pair.value.size(); }

struct ImportPlan {
  std::string file;           // The name of the input in messages.
  std::string progress_path;  // Empty for standard input, which cannot be resumed.
  Clock::duration timeout{};  // The longest time without an acknowledged put.
  client::CallOptions call;
  uint64_t bytes_total = 0;                      // The size of the input, or 0 if it is unknown.
  std::vector<std::string> single_put_prefixes;  // See FindSinglePutPrefixes.
};

// Returns the prefixes whose keys must not share a transaction.
//
// A quota admits a transaction that exceeds its write rate, but then refuses everyone's writes
// until it has made up for it. Only a user who may read all keys sees all quotas. etcd, which can't
// list quotas, sends a watcher up to 1,000 revisions in one message, so large revisions would
// exceed the watcher's message limit.
std::vector<std::string> FindSinglePutPrefixes(client::RpcClient& client,
                                               const client::CallOptions& call) {
  pb::RangeRequest everything;
  everything.set_key(std::string(1, '\0'));
  everything.set_range_end(everything.key());
  everything.set_count_only(true);
  const auto listed = client.Start(client::kQuotaList, {}, call).get();
  if (!listed.ok() || !client.Start(client::kRange, everything, call).get().ok()) return {""};
  std::vector<std::string> prefixes;
  for (const kvd::v1::QuotaStatus& each : listed.response.quotas()) {
    if (each.quota().writes_per_second() != 0) prefixes.push_back(each.quota().prefix());
  }
  return prefixes;
}

struct NumberedPair : ImportedPair {
  uint64_t line = 0;
};

// Recognizes the output of `get --keys-only`, whose lines look like an export of empty values.
class KeysOnlyCheck {
 public:
  explicit KeysOnlyCheck(const Session& session) : session_(session) {}

  // Parses a line. Fails if it omits the value of a key that has one at the line's revision.
  absl::StatusOr<ImportedPair> Parse(std::string_view line) {
    ASSIGN_OR_RETURN(ImportedPair pair, ParseLine(line));
    if (!pair.omits_value || pair.mod_revision == 0 || reads_left_ == 0) return pair;
    pb::RangeRequest request;
    request.set_key(pair.key);
    const auto answer = session_.Call(client::kRange, request);
    reads_left_ = answer.ok() ? reads_left_ - 1 : 0;  // An import needs no permission to read.
    for (const mvccpb::KeyValue& stored : answer.response.kvs()) {
      if (stored.mod_revision() != pair.mod_revision || stored.value().empty()) continue;
      return InvalidArgument(
          R"("value" is missing, as after --keys-only, so key {} would lose its value; to empty it, add "value":"")",
          GoQuoted(pair.key.substr(0, 64)));
    }
    return pair;
  }

 private:
  const Session& session_;
  int reads_left_ = 16;  // A sample, so that a large import stays fast.
};

// Reads a regular file to its end, and then returns to where it began. Finds every malformed line,
// and asks the server about the longest key and the largest pair.
int CheckWholeFile(const std::string& name, std::FILE* file, const Session& session) {
  constexpr size_t kAlwaysFitsBytes = 1 << 10;
  constexpr size_t kTxnOverheadBytes = 32;  // Keeps the rehearsal from being larger than the put.
  const off_t start = ftello(file);
  NumberedPair longest, largest;
  KeysOnlyCheck check(session);
  for (LineReader reader(file);;) {
    const absl::StatusOr<std::string> line = reader.Next();
    if (absl::IsOutOfRange(line.status())) break;
    if (absl::IsDataLoss(line.status()))
      return Fail(kInputOutput, name + " " + Text(line.status()));
    if (line.ok() && IsBlankLine(*line)) continue;
    const absl::StatusOr<ImportedPair> pair = line.ok() ? check.Parse(*line) : line.status();
    if (!pair.ok()) {
      return Fail(kInvalidInput, fmt::format("{}:{}: {}; nothing was imported", name,
                                             reader.lines(), Text(pair.status())));
    }
    if (pair->key.size() > longest.key.size()) longest = {*pair, reader.lines()};
    if (BytesOf(*pair) > BytesOf(largest)) largest = {*pair, reader.lines()};
  }
  for (const NumberedPair* pair : {&longest, &largest}) {
    if (BytesOf(*pair) <= kAlwaysFitsBytes) continue;
    pb::TxnRequest txn;
    pb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(pair->key);
    put.set_value(pair->value.substr(std::min(pair->value.size(), kTxnOverheadBytes)));
    // The import itself retries or reports all other errors.
    if (const absl::Status status = Rehearse(session, txn).status; ExceedsLimits(status)) {
      return Fail(kError,
                  RefusedPutText(name, pair->line, status, *pair) + "; nothing was imported");
    }
  }
  if (fseeko(file, start, SEEK_SET) == 0) return kOk;
  return Fail(kInputOutput, fmt::format("{} cannot be read: {}", name, std::strerror(errno)));
}

// Imports the key-value pairs of a file, keeping many puts in flight.
//
// Consecutive lines share a transaction, which costs much less than single puts. As in Nagle's
// algorithm, a batch waits for more lines only while another call is in flight, so a slow pipe
// delays nothing. If the server refuses a transaction, its puts are sent singly, which finds the
// line at fault, and later transactions are smaller, which adapts them to the server's limits.
//
// Two puts of the same key are never in flight together, so the key's last line wins despite
// retries. The exception is a put that timed out, which may still be applied after a later one.
// Import only warns about that, because preventing it with compare-and-swap would need read
// permission.
class Import {
 public:
  Import(const ImportPlan& options, const Session& session, client::RpcClient& client,
         std::FILE* file, Progress start)
      : options_(options),
        session_(session),
        client_(client),
        reader_(file),
        check_(session),
        start_(start),
        lines_(start),
        saved_line_(start.line) {}

  int Run() {
    if (int code = SkipImported(); code != kOk) return code;
    std::unique_lock lock(mutex_);
    while (!Stopped() && (!at_end_ || !unacknowledged_keys_.empty())) {
      SendDue(lock);
      if (at_end_ || !HasRoom()) {
        Wait(lock);
      } else {
        ReadOne(lock);
      }
      DoPeriodicWork(lock);
    }
    // Wait for the puts in flight, so that a resumed import need not repeat them. Their callbacks
    // still send the lines that come before a bad one.
    changed_.wait_for(lock, std::chrono::seconds(5), [this] { return calls_in_flight_ == 0; });
    stop_line_ = 0;
    return Conclude(lock);
  }

 private:
  using Put = NumberedPair;
  using Batch = std::vector<Put>;  // The puts of one call, in the order of their lines.
  using SharedBatch = std::shared_ptr<const Batch>;
  struct Retry {
    Clock::time_point due;
    SharedBatch batch;
  };

  // Skips the lines that an earlier run imported. Fails if they don't match the progress file.
  int SkipImported() {
    ImportedLines reread(Progress{.line = 0, .cluster_id = start_.cluster_id});
    while (reader_.lines() < start_.line) {
      absl::StatusOr<std::string> line = reader_.Next();
      if (!line.ok()) break;
      reread.Read(*line);
      reread.Acknowledge(reader_.lines());
    }
    last_progress_ = Clock::now();
    if (reread.progress() == start_) return kOk;
    return Fail(kInvalidInput, fmt::format("{} records an import of {} lines, but {} has changed "
                                           "since; remove the progress file to start over",
                                           options_.progress_path, start_.line, options_.file));
  }

  bool Stopped() const { return code_ != kOk || Interrupted(); }

  bool HasRoom() const {
    return retries_.empty() && unacknowledged_keys_.size() < kInflightPutsMax &&
           (unacknowledged_keys_.empty() || unacknowledged_bytes_ < kInflightBytesMax);
  }

  void Wait(std::unique_lock<std::mutex>& lock) {
    auto until = Clock::now() + kTickInterval;
    if (!retries_.empty()) until = std::min(until, retries_.front().due);
    changed_.wait_until(lock, until);
  }

  void ReadOne(std::unique_lock<std::mutex>& lock) {
    lock.unlock();
    absl::StatusOr<std::string> line = reader_.Next();
    bool blank = line.ok() && IsBlankLine(*line);
    absl::StatusOr<ImportedPair> pair = ImportedPair();
    if (!line.ok()) {
      pair = line.status();
    } else if (!blank) {
      pair = check_.Parse(*line);
    }
    lock.lock();
    if (line.ok()) lines_.Read(*line);
    if (blank) return Acknowledge(reader_.lines());
    if (absl::IsOutOfRange(pair.status())) {
      at_end_ = true;
      return;
    }
    if (absl::IsInvalidArgument(pair.status())) {
      return StopAt(reader_.lines(), kInvalidInput,
                    fmt::format("{}:{}: {}", options_.file, reader_.lines(), Text(pair.status())));
    }
    if (!pair.ok()) {
      return StopAt(reader_.lines() + 1, kInputOutput, options_.file + " " + Text(pair.status()));
    }
    if (pair->ttl_seconds == 0) {
      ++expired_;
      return Acknowledge(reader_.lines());
    }
    if (pair->omits_value) ++omitted_values_;
    saw_value_ |= !pair->omits_value;
    if (pair->has_lease && !pair->ttl_seconds) ++pairs_without_ttl_;
    Put put{*std::move(pair), reader_.lines()};
    // Wait until any earlier put of the same key is acknowledged.
    while (unacknowledged_keys_.contains(put.key) && !Stopped()) {
      SendDue(lock);
      if (std::ranges::count(open_batch_, put.key, &Put::key) > 0) {
        SendOpenBatch(lock);
        continue;  // The response may have arrived while the mutex was released.
      }
      Wait(lock);
      DoPeriodicWork(lock);
    }
    if (Stopped()) return;
    if (const auto earlier = unknown_outcome_lines_.extract(std::hash<std::string>()(put.key))) {
      Warn(
          fmt::format("line {} repeats the key {} from line {}, whose first put got no response "
                      "and may still be applied; check the key once all members are reachable",
                      put.line, GoQuoted(put.key), earlier.mapped()));
    }
    if (unacknowledged_keys_.empty()) {
      last_progress_ = Clock::now();  // The timeout starts with the first put in flight.
    }
    unacknowledged_keys_.insert(put.key);
    unacknowledged_bytes_ += BytesOf(put);
    AddToBatch(lock, std::move(put));
  }

  void AddToBatch(std::unique_lock<std::mutex>& lock, Put put) {
    const auto covers_key = [&put](const std::string& prefix) {
      return put.key.starts_with(prefix);
    };
    const bool alone = put.ttl_seconds || BytesOf(put) > kBatchBytesMax ||
                       std::ranges::any_of(options_.single_put_prefixes, covers_key);
    if (alone || open_batch_bytes_ + BytesOf(put) > kBatchBytesMax) SendOpenBatch(lock);
    open_batch_bytes_ += BytesOf(put);
    open_batch_.push_back(std::move(put));
    if (alone || open_batch_.size() >= batch_puts_max_ || calls_in_flight_ == 0)
      SendOpenBatch(lock);
  }

  void SendOpenBatch(std::unique_lock<std::mutex>& lock) {
    if (open_batch_.empty()) return;
    open_batch_bytes_ = 0;
    Send(lock, std::make_shared<Batch>(std::exchange(open_batch_, {})));
  }

  void SendDue(std::unique_lock<std::mutex>& lock) {
    while (!retries_.empty() && retries_.front().due <= Clock::now() && !Stopped()) {
      const SharedBatch batch = std::move(retries_.front().batch);
      retries_.pop_front();
      repeated_ += batch->size();
      Send(lock, batch);
    }
  }

  void Send(std::unique_lock<std::mutex>& lock, const SharedBatch& batch) {
    if (batch->front().line >= stop_line_ || Interrupted()) return;
    ++calls_in_flight_;
    lock.unlock();
    if (batch->size() > 1) {
      SendTxn(batch);
    } else if (batch->front().ttl_seconds) {
      SendWithTtl(batch);
    } else {
      SendPut(batch, /*lease=*/0);
    }
    lock.lock();
  }

  void SendTxn(const SharedBatch& batch) {
    pb::TxnRequest txn;
    for (const Put& put : *batch) {
      pb::PutRequest& request = *txn.add_success()->mutable_request_put();
      request.set_key(put.key);
      request.set_value(put.value);
    }
    client_.Call(client::kTxn, txn, options_.call,
                 [this, batch](const auto& answer) { Answered(batch, answer); });
  }

  void SendPut(const SharedBatch& single, int64_t lease) {
    pb::PutRequest request;
    request.set_key(single->front().key);
    request.set_value(single->front().value);
    request.set_lease(lease);
    client_.Call(client::kPut, request, options_.call,
                 [this, single](const auto& answer) { Answered(single, answer); });
  }

  void SendWithTtl(const SharedBatch& single) {
    kvd::v1::PutWithTtlRequest request;
    request.set_key(single->front().key);
    request.set_value(single->front().value);
    request.set_ttl_seconds(*single->front().ttl_seconds);
    client_.Call(client::kPutWithTtl, request, options_.call, [this, single](const auto& answer) {
      const absl::Status& status = answer.status;
      // etcd lacks this method, and only etcd's API tells an overloaded member from a full one.
      if (absl::IsUnimplemented(status) || absl::IsFailedPrecondition(status) ||
          (absl::IsResourceExhausted(status) && !IsTransient(status))) {
        return SendWithOwnLease(single);
      }
      Answered(single, answer);
    });
  }

  void SendWithOwnLease(const SharedBatch& single) {
    pb::LeaseGrantRequest request;
    request.set_ttl(*single->front().ttl_seconds);
    client_.Call(client::kLeaseGrant, request, options_.call, [this, single](const auto& answer) {
      if (answer.ok()) return SendPut(single, answer.response.id());
      Answered(single, answer);
    });
  }

  // Records the result of a call, and sends what has waited for it. Runs on a gRPC thread.
  template <typename Response>
  void Answered(const SharedBatch& batch, const client::CallResult<Response>& answer) {
    std::unique_lock lock(mutex_);
    const bool unknown = answer.outcome == client::WriteOutcome::kUnknown;
    if (answer.ok()) {
      for (const Put& put : *batch) {
        unacknowledged_keys_.erase(put.key);
        unacknowledged_bytes_ -= BytesOf(put);
        ++imported_;
        Acknowledge(put.line);
      }
    } else if (batch->size() > 1 && !unknown &&
               (!IsTransient(answer.status) || IsRateLimited(answer.status))) {
      batch_puts_max_ = std::min(batch_puts_max_, batch->size() / 2);
      for (const Put& put : *batch) Send(lock, std::make_shared<Batch>(1, put));
    } else if (unknown || IsTransient(answer.status)) {
      // A put with an unknown outcome is safe to retry, because the retry writes the same value.
      for (const Put& put : *batch) {
        if (unknown) unknown_outcome_lines_[std::hash<std::string>()(put.key)] = put.line;
      }
      last_error_ = answer.endpoint + ": " + Text(answer.status);
      retries_.push_back({.due = Clock::now() + kPutRetryDelay, .batch = batch});
    } else {
      const Put& put = batch->front();
      StopAt(put.line, ExitCodeOf(answer.status),
             RefusedPutText(options_.file, put.line, answer.status, put));
    }
    if (--calls_in_flight_ == 0) SendOpenBatch(lock);
    changed_.notify_all();
  }

  void Acknowledge(uint64_t line) {
    lines_.Acknowledge(line);
    last_progress_ = Clock::now();
  }

  // Fails the import at `line`, unless an earlier line has failed.
  void StopAt(uint64_t line, Exit code, std::string text) {
    if (code_ != kOk && line >= stop_line_) return;
    stop_line_ = std::min(stop_line_, line);
    code_ = code;
    failure_ = std::move(text);
  }

  void Stop(Exit code, std::string text) {
    if (code_ == kOk) StopAt(0, code, std::move(text));
  }

  void GiveUp(std::unique_lock<std::mutex>& lock) {
    const std::string last = "last error: " + (last_error_.empty() ? "no answer" : last_error_);
    // Unlock, because WhyNoLeader needs gRPC's threads, which may be blocked in Answered().
    lock.unlock();
    const std::string why = session_.WhyNoLeader().value_or(last);
    lock.lock();
    Stop(kBadConnection, fmt::format("no put was acknowledged for {}; {}",
                                     GoDuration(absl::FromChrono(options_.timeout)), why));
  }

  void DoPeriodicWork(std::unique_lock<std::mutex>& lock) {
    auto now = Clock::now();
    if (!Stopped() && !unacknowledged_keys_.empty() && now - last_progress_ >= options_.timeout) {
      GiveUp(lock);
    }
    if (now - last_save_time_ >= kSaveInterval) {
      last_save_time_ = now;
      Save(lock);
    }
    if (now - last_draw_time_ >= kTickInterval) {
      last_draw_time_ = now;
      Draw();
    }
  }

  void Save(std::unique_lock<std::mutex>& lock) {
    const Progress now = lines_.progress();
    if (options_.progress_path.empty() || now.line == saved_line_) return;
    lock.unlock();
    const absl::Status status = SaveProgress(options_.progress_path, now);
    lock.lock();
    if (status.ok()) {
      saved_line_ = now.line;
    } else if (!save_warned_) {
      save_warned_ = true;
      Warn(Text(status) + "; the import continues, but it cannot be resumed from here if it stops");
    }
  }

  void Draw() {
    double rate = static_cast<double>(imported_) / std::max(0.001, Seconds(Clock::now() - began_));
    const uint64_t total = options_.bytes_total;
    const std::string bar = total == 0 ? "" : ProgressBar(reader_.bytes(), total) + " ";
    progress_line_.Show(fmt::format("{}{} keys, {:.0f}/s", bar, imported_, rate));
  }

  int Conclude(std::unique_lock<std::mutex>& lock) {
    if (pairs_without_ttl_ > 0) {
      Warn(fmt::format("{} had a lease but no \"ttl_seconds\", and will not expire",
                       CountOfKeys(pairs_without_ttl_)));
    }
    if (omitted_values_ > 0 && !saw_value_) {
      Warn(fmt::format("no line has a \"value\", as after --keys-only, so {} got an empty one",
                       CountOfKeys(omitted_values_)));
    }
    if (expired_ > 0) {
      Warn(fmt::format("skipped {} that had expired before the export", CountOfKeys(expired_)));
    }
    if (Interrupted()) Stop(kNotHealthy, "interrupted");
    if (code_ == kOk) {
      if (!options_.progress_path.empty()) OwnedPath(options_.progress_path).Call(unlink);
      Report();
      return kOk;
    }
    std::string text = failure_;
    Save(lock);
    const uint64_t line = lines_.progress().line;
    if (line > 0) {
      text += fmt::format(". Lines 1 to {} of {} were imported", line, options_.file);
    } else if (imported_ + repeated_ + calls_in_flight_ + retries_.size() == 0) {
      // No put has succeeded, is in flight, or has needed a retry.
      text += "; nothing was imported";
    } else {
      text += "; the first line was not acknowledged, but some lines may have been imported";
    }
    if (line > 0 && !options_.progress_path.empty()) {
      text += fmt::format("; run the same command again to continue from line {}", saved_line_ + 1);
    }
    const bool in_doubt = std::ranges::any_of(unacknowledged_keys_, [this](const auto& key) {
      return unknown_outcome_lines_.contains(std::hash<std::string>()(key));
    });
    return Fail(code_ == kBadConnection && in_doubt ? kOutcomeUnknown : code_, text);
  }

  void Report() const {
    double seconds = Seconds(Clock::now() - began_);
    double rate = static_cast<double>(imported_) / std::max(0.001, seconds);
    if (session_.style().format == Format::kJson) {
      Print(
          fmt::format("{{\"imported\":{},\"skipped_lines\":{},\"repeated\":{},\"seconds\":{:.3f},"
                      "\"rate\":{:.1f}}}\n",
                      imported_, start_.line, repeated_, seconds, rate));
      return;
    }
    std::string skipped =
        start_.line == 0 ? "" : fmt::format("; lines 1 to {} were already imported", start_.line);
    std::string repeated = repeated_ == 0 ? "" : fmt::format("; {} puts retried", repeated_);
    Print(fmt::format("imported {} keys in {:.1f} s, {:.0f} per second{}{}\n", imported_, seconds,
                      rate, repeated, skipped));
  }

  // These fields are constant after construction.
  const ImportPlan options_;
  const Session& session_;
  client::RpcClient& client_;

  // Only the main thread uses these fields.
  LineReader reader_;
  KeysOnlyCheck check_;
  int64_t omitted_values_ = 0;
  bool saw_value_ = false;
  const Progress start_;

  std::mutex mutex_;  // Guards the fields below.
  std::condition_variable changed_;
  ImportedLines lines_;
  std::set<std::string> unacknowledged_keys_;  // Keys whose put is in flight or waiting to be sent.
  size_t unacknowledged_bytes_ = 0;
  Batch open_batch_;  // Not sent yet. It is empty unless a call is in flight.
  size_t open_batch_bytes_ = 0;
  size_t batch_puts_max_ = kBatchPutsMax;
  uint64_t stop_line_ = UINT64_MAX;  // No call starts at this line or a later one.
  std::deque<Retry> retries_;        // The retries are sorted by `due`.
  size_t calls_in_flight_ = 0;
  bool at_end_ = false;
  uint64_t imported_ = 0;
  uint64_t repeated_ = 0;
  int64_t pairs_without_ttl_ = 0;
  int64_t expired_ = 0;
  bool save_warned_ = false;  // Whether the warning about a failed SaveProgress was printed.
  // Maps the hash of a key to the line whose put of that key had an unknown outcome.
  std::map<size_t, uint64_t> unknown_outcome_lines_;
  std::string last_error_;
  std::string failure_;
  Exit code_ = kOk;
  ProgressLine progress_line_;
  const Clock::time_point began_ = Clock::now();
  Clock::time_point last_progress_ = began_;
  Clock::time_point last_save_time_ = began_;
  uint64_t saved_line_;
  Clock::time_point last_draw_time_{};
};

struct ImportArguments : Arguments {
  absl::Duration timeout =
      Bind(&timeout, "timeout", "give up if no put is acknowledged for this long", "1m");
  std::optional<std::string> tree =
      Bind(&tree, "tree", "read a YAML or JSON mapping, and store it under this prefix");
  bool dry_run = Bind(&dry_run, "dry-run", "with --tree, show the changes without making them");
  bool prune = Bind(&prune, "prune", "with --tree, delete the keys that the file lacks");
};

absl::StatusOr<Progress> ResumePoint(const ImportArguments& arguments, const ImportPlan& options,
                                     client::RpcClient& client) {
  client::CallOptions call = options.call;
  call.timeout = arguments.timeout;
  client::CallResult<pb::StatusResponse> status;
  // Wait for a cluster that is just starting.
  auto until = Clock::now() + options.timeout;
  do {
    status = client.CallAndWait(client::kStatus, pb::StatusRequest(), call);
  } while (absl::IsUnavailable(status.status) && Clock::now() < until && !Interrupted());
  if (!status.ok()) return StatusOf(status);
  Progress fresh{.line = 0, .cluster_id = status.response.header().cluster_id()};
  if (options.progress_path.empty()) return fresh;
  ASSIGN_OR_RETURN(std::optional<Progress> found, LoadProgress(options.progress_path));
  if (!found) return fresh;
  if (found->cluster_id != fresh.cluster_id) {
    return InvalidArgument(
        "{} records an import into cluster {:x}, but this is cluster {:x}; remove the progress "
        "file to start over",
        options.progress_path, found->cluster_id, fresh.cluster_id);
  }
  return *found;
}

Outcome RunImport(const ImportArguments& arguments) {
  ImportPlan options;
  options.file = arguments.rest[0];
  absl::Duration timeout = arguments.timeout;
  if (timeout < absl::Seconds(1) || timeout > absl::Hours(24 * 30)) {
    return InvalidArgument("--timeout is {}; it must be between 1s and 720h", GoDuration(timeout));
  }
  if (arguments.tree) {
    RETURN_IF_ERROR(CheckTreePrefix(*arguments.tree));
  } else if (arguments.dry_run || arguments.prune) {
    return InvalidArgument("--dry-run and --prune need --tree; they don't work with JSON lines");
  }
  options.timeout = absl::ToChronoNanoseconds(timeout);
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  options.call = session.call_options();

  bool from_stdin = options.file == "-";
  std::FILE* file = from_stdin ? stdin : std::fopen(options.file.c_str(), "rb");
  if (file == nullptr) {
    return Fail(kInputOutput,
                fmt::format("cannot open {}: {}", options.file, std::strerror(errno)));
  }
  const absl::Cleanup close_file = [&] {
    if (!from_stdin) std::fclose(file);
  };
  if (from_stdin) options.file = "standard input";
  if (arguments.tree) {
    return ImportTree(arguments, session,
                      {.file = options.file,
                       .prefix = *arguments.tree,
                       .dry_run = arguments.dry_run,
                       .prune = arguments.prune,
                       .timeout = timeout},
                      file);
  }
  if (!from_stdin) options.progress_path = options.file + ".progress";
  if (struct stat facts{}; fstat(fileno(file), &facts) == 0 && S_ISREG(facts.st_mode)) {
    options.bytes_total = static_cast<uint64_t>(facts.st_size);
    if (const int code = CheckWholeFile(options.file, file, session); code != kOk) return code;
  }
  CatchInterrupts();

  std::unique_ptr<client::RpcClient> client = session.Connect();
  absl::StatusOr<Progress> start = ResumePoint(arguments, options, *client);
  if (absl::IsInvalidArgument(start.status())) return Fail(kInvalidInput, Text(start.status()));
  RETURN_IF_ERROR(start.status());
  options.single_put_prefixes = FindSinglePutPrefixes(*client, options.call);
  Import import(options, session, *client, file, *start);
  const int code = import.Run();
  client.reset();  // Destroy the client first, because its callbacks refer to `import`.
  return code;
}

}  // namespace

Command ImportCommand() {
  return {.name = "import",
          .summary = "Import key-value pairs from a file",
          .arguments = "<file>",
          .text =
              "Reads JSON lines as `kvctl export` writes them: one object per line, with \"key\"\n"
              "and \"value\" in base64, and \"ttl_seconds\" if the key expires. Use `-` to read\n"
              "standard input. kvctl checks a regular file completely before it writes, but\n"
              "imports a pipe line by line.\n\n"
              "Progress is saved in <file>.progress until the import completes, so you can\n"
              "resume an interrupted import by running the same command again. An import from\n"
              "standard input cannot be resumed.\n\n"
              "Up to 100 consecutive keys are written in one transaction, so they may share a\n"
              "revision.\n\n"
              "The import survives leader changes and endpoint failures. It retries puts whose\n"
              "outcome is unknown, so a new key's version may be greater than 1. If a key\n"
              "appears more than once, the last line normally wins. kvctl warns you if a\n"
              "delayed put from an earlier line could still overwrite it.\n\n"
              "With --tree, the file is a YAML or JSON mapping. Nested names become path\n"
              "segments below the prefix, and values are stored exactly as typed. kvctl writes\n"
              "only the keys that differ, and stops if one of them changes concurrently. The\n"
              "changes are atomic if they fit in one transaction; otherwise kvctl warns you\n"
              "first. Keys with a lease or TTL keep it, and --prune never deletes them.\n"
              "Pruning with an empty file needs --yes.\n\n"
              "Exit codes: 2 if the cluster is unreachable, 3 if a line is malformed, 5 if\n"
              "interrupted, 6 if the file cannot be read, 9 after a concurrent change.\n\n"
              "Examples:\n"
              "  kvctl import --tree /app/ app.yaml --prune --dry-run\n"
              "  kvctl import pairs.jsonl\n"
              "  kvctl --endpoints db1:2379,db2:2379,db3:2379 import pairs.jsonl\n"
              "  kvctl --endpoints old:2379 export | kvctl --endpoints new:2379 import -",
          .run = WithUsageCheck(RunImport)};
}

}  // namespace kv::kvctl
