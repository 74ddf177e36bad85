// The history of a run: requests and responses of all clients, and the checks that it is possible.
//
// Requests and answers have simple types of their own. So tests can write histories by hand, and
// the checker shares no code with the product. CheckHistory takes linear time, because the
// committed log gives the order in which writes took effect. It replays the log on a simple model,
// compares every answer, and then checks that real time agrees with that order. An operation with
// an unknown outcome took effect if and only if the log holds it.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tests/sim/scheduler.h"

namespace kv::sim {

enum class Kind : uint8_t { kPut, kDelete, kRange, kTxn, kCompact, kGrant, kRevoke, kAlarm };
std::string_view Describe(Kind kind);

// The method of kvd.v1.KV that carries a request. kNone: it uses the etcd API.
enum class NativeMethod : uint8_t {
  kNone,
  kPut,
  kPutWithTtl,
  kDelete,
  kDeletePrefix,
  kBatch,
  kIncrement,
  kGet,
  kBatchGet,
  kGetTtl,
  kScan
};

// Stands for the lease of any key with a TTL, and for every lease in the native API, which shows
// only whether a key expires.
inline constexpr int64_t kTtlLease = INT64_MIN;

// A condition of a transaction: compares a field of a key with a number or a value.
struct Condition {
  enum class Field : uint8_t { kVersion, kCreate, kMod, kValue };
  enum class Relation : uint8_t { kEqual, kNotEqual, kGreater, kLess };
  std::string key;
  Field field = Field::kVersion;
  Relation relation = Relation::kEqual;
  int64_t number = 0;
  std::string value{};  // For kValue.
};

// An alarm, raised by a member or cleared by an operator.
struct Alarm {
  enum class Type : uint8_t { kNoSpace = 1, kCorrupt = 2 };
  Type type = Type::kNoSpace;
  uint64_t member = 0;
  friend auto operator<=>(const Alarm&, const Alarm&) = default;
};

struct Request {
  Kind kind = Kind::kPut;
  std::string key{};
  std::string end{};         // kDelete, kRange: empty for one key.
  std::string value{};       // kPut.
  bool keeps_value = false;  // kPut, only by the lock service.
  bool previous = false;     // kPut, kDelete: return the previous rows.
  int64_t revision = 0;      // kRange: the revision to read; kCompact: the revision to compact to.
  int64_t limit = 0;         // kRange.
  bool count_only = false;   // kRange.
  bool serializable = false;
  int64_t lease = 0;                    // kPut: attaches the key to it; kGrant, kRevoke: the lease.
  int64_t ttl = 0;                      // kGrant, native kPut: seconds.
  Alarm alarm{};                        // kAlarm.
  bool lifts = false;                   // kAlarm: clears the alarm instead of raising it.
  std::vector<Condition> conditions{};  // kTxn.
  std::vector<Request> then{};
  std::vector<Request> otherwise{};
  NativeMethod method = NativeMethod::kNone;
  bool keeps_lease = false;        // Native kPut: keep_ttl.
  std::optional<int64_t> delta{};  // The kPut of an increment, in place of `value`.
  std::string remaining{};         // kScan: the Operation::remaining to send in place of the range.
};

// Whether the request is served without the log: a range, or a transaction of ranges.
bool IsRead(const Request& request);

struct Row {
  std::string key;
  std::string value;
  int64_t create = 0;
  int64_t mod = 0;
  int64_t version = 0;
  int64_t lease = 0;
  friend bool operator==(const Row&, const Row&) = default;
};

// A change of a key, as watchers receive it.
struct Event {
  int64_t revision = 0;
  bool deletion = false;
  Row row{};  // After a deletion only the key and its revision.
  std::optional<Row> previous{};
  friend bool operator==(const Event&, const Event&) = default;
};

enum class Refusal : uint8_t {
  kNone,
  kCompacted,
  kFuture,
  kKeyNotFound,
  kLeaseNotFound,
  kLeaseExists,
  kNoSpace,
  kCorrupt,
  kNotANumber,
};

struct Answer {
  Refusal refusal = Refusal::kNone;
  int64_t revision = 0;     // From the response header.
  std::vector<Row> rows{};  // The rows of a range, or the previous rows.
  // Found or deleted keys; kGrant: the TTL; kAlarm: changed alarms; an increment: the sum.
  int64_t count = 0;
  bool more = false;
  bool succeeded = false;  // kTxn.
  std::vector<Answer> parts{};
  bool expires = false;  // GetTtl.
  friend bool operator==(const Answer&, const Answer&) = default;
};

// Return what the native API shows. An answer that doesn't name a revision has revision 0.
Row NativeView(Row row);
Answer NativeView(const Request& request, Answer answer);

std::string Describe(const Request& request);
std::string Describe(const Answer& answer);

using OperationId = uint64_t;  // Begins at 1.

enum class Outcome : uint8_t {
  kAnswered,
  kRefused,  // Certainly not executed.
  kUnknown,
};

struct Operation {
  OperationId id = 0;
  Time invoked = 0;
  std::optional<Time> returned;
  Request request;
  Outcome outcome = Outcome::kUnknown;
  Answer answer{};          // kAnswered.
  std::string remaining{};  // The encoded span with which a native scan continues.
};

using Operations = std::deque<Operation>;

// One command of the committed log.
struct CommittedCommand {
  OperationId id = 0;  // 0: not a client's command.
  uint64_t index = 0;
  Time at = 0;                  // When it was first known to be committed.
  Time applied_at = INT64_MAX;  // When it was first applied. No client sees its effect earlier.
  // Leases that the leader ended with it: the id, and the index of the command that granted it.
  std::vector<std::pair<int64_t, uint64_t>> expired{};
  std::optional<Alarm> raised{};   // By a member itself.
  std::optional<Alarm> lifted{};   // By a member itself.
  std::optional<Request> inner{};  // Of the lock or the election service.
  std::map<int64_t, std::vector<std::string>> expired_keys{};  // Keys with a TTL, by revision.
};

// A successful renewal of a lease, as its client saw it.
struct Renewal {
  int64_t lease = 0;
  int64_t seconds = 0;  // The remaining TTL in the response.
  Time invoked = 0;
  Time returned = 0;
};

// A reference model of the key-value store: as simple as possible, and fast enough for long runs.
class Model {
 public:
  // Executes a client's command. `index`: its place in the log.
  Answer Apply(const Request& request, uint64_t index = 0);
  // Executes a command of the members: expires the listed leases that exist, in this order,
  // raises the alarm, or changes a lock. Returns the leases that ended.
  std::vector<int64_t> ApplyOwn(const CommittedCommand& command);
  // Reads the state at revision `at`, or the latest one if 0.
  Answer Read(const Request& range, int64_t at) const;

  bool Holds(const Condition& condition) const;
  bool HasTtl(const std::string& key) const;

  int64_t revision() const { return revision_; }
  int64_t compacted() const { return compacted_; }
  // The current rows, sorted by key.
  std::vector<Row> Rows() const;
  const std::vector<Event>& events() const { return events_; }
  const std::vector<int64_t>& compactions() const { return compactions_; }

 private:
  struct Version {
    int64_t mod = 0;
    std::optional<Row> row;  // Empty: deleted.
  };
  using Keys = std::map<std::string, std::vector<Version>, std::less<>>;

  const Row* Find(const std::vector<Version>& versions, int64_t at) const;
  const Row* Current(const std::string& key) const;
  Refusal CheckRanges(const std::vector<Request>& requests) const;
  void Put(const Request& request, int64_t at, Answer& answer);
  void Delete(const Request& request, int64_t at, Answer& answer);
  Answer Txn(const Request& request);
  Answer Grant(const Request& request, uint64_t index);
  Answer Revoke(const Request& request);
  Answer Raise(const Request& request);
  std::vector<int64_t> Expire(const CommittedCommand& command);
  void ExpireKeys(const CommittedCommand& command);
  void End(int64_t lease);
  Refusal CheckAlarms(const Request& request) const;
  bool Raised(Alarm::Type type) const;
  void SetVersion(const std::string& key, int64_t at, std::optional<Row> row);

  struct Lease {
    uint64_t granted = 0;
    std::set<std::string> keys{};
  };

  Keys keys_;
  std::map<int64_t, Lease> leases_;
  std::set<Alarm> alarms_;
  std::vector<Event> events_;
  std::vector<int64_t> compactions_;
  int64_t revision_ = 1;
  int64_t compacted_ = -1;
};

// The state after the whole committed log.
Model Replayed(const Operations& history, const std::vector<CommittedCommand>& committed);

// Checks that the history is linearizable, in the order of the committed log. Returns the first
// violation, or nothing.
std::optional<std::string> CheckHistory(const Operations& history,
                                        const std::vector<CommittedCommand>& committed);

// Checks that no lease ended too early in true time, counted from its grant or from any renewal,
// and that no lease was reported alive after it had ended. A member's clock may have run at up to
// `fastest_clock` thousandths of true time. If that is more than leases are made for, they may end
// early by the rest. The same holds for keys with a TTL, counted from when their put was sent.
// Returns the first violation, or nothing.
std::optional<std::string> CheckLeases(const Operations& history,
                                       const std::vector<CommittedCommand>& committed,
                                       const std::vector<Renewal>& renewals, int64_t fastest_clock);

// A second, independent check that uses neither revisions nor the log. For each key on its own it
// searches for an order of the operations that explains all answers (the algorithm of Wing and
// Gong, with Lowe's cache of visited states). It takes exponential time in the number of concurrent
// operations, so use it for small histories. Parts of a transaction count as operations on their
// own key. Returns the first key without such an order, or nothing.
std::optional<std::string> SearchOrder(const Operations& history);

}  // namespace kv::sim
