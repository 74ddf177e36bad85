#include "tests/sim/history.h"

#include <fmt/format.h>

#include <algorithm>
#include <tuple>
#include <unordered_map>
#include <utility>

#include "absl/strings/numbers.h"
#include "base/check.h"

namespace kv::sim {
namespace {

bool InRange(std::string_view key, const Request& request) {
  if (request.end.empty()) return key == request.key;
  return key >= request.key && key < request.end;
}

template <typename T>
bool Satisfies(const T& found, Condition::Relation relation, const T& wanted) {
  switch (relation) {
    case Condition::Relation::kEqual:
      return found == wanted;
    case Condition::Relation::kNotEqual:
      return found != wanted;
    case Condition::Relation::kGreater:
      return found > wanted;
    case Condition::Relation::kLess:
      return found < wanted;
  }
  return false;
}

// Returns the number that an increment adds to, or nothing if the value is other text.
std::optional<int64_t> CounterIn(const Row* row) {
  int64_t number = 0;
  if (row != nullptr && !absl::SimpleAtoi(row->value, &number)) return std::nullopt;
  return number;
}

}  // namespace

bool IsRead(const Request& request) {
  if (request.kind != Kind::kTxn) return request.kind == Kind::kRange;
  return std::ranges::all_of(request.then, IsRead) &&
         std::ranges::all_of(request.otherwise, IsRead);
}

Row NativeView(Row row) {
  if (row.lease != 0) row.lease = kTtlLease;
  return row;
}

Answer NativeView(const Request& request, Answer answer) {
  const NativeMethod method = request.method;
  if (method == NativeMethod::kNone || answer.refusal != Refusal::kNone) return answer;
  if (!IsRead(request)) {
    if (!answer.succeeded) return {};
    const bool counts = method == NativeMethod::kDelete || method == NativeMethod::kDeletePrefix ||
                        method == NativeMethod::kIncrement;
    return {.revision = answer.revision,
            .count = counts ? answer.parts.front().count : 0,
            .succeeded = true};
  }
  if (method == NativeMethod::kGetTtl) {
    return {.count = answer.count, .expires = answer.count > 0 && answer.rows.front().lease != 0};
  }
  if (method == NativeMethod::kGet && answer.rows.empty()) return {};
  Answer view{.revision = answer.revision, .more = answer.more};
  if (method == NativeMethod::kScan && request.revision != 0) view.revision = 0;
  for (const Row& row : answer.rows) view.rows.push_back(NativeView(row));
  for (const Answer& part : answer.parts) {
    for (const Row& row : part.rows) view.rows.push_back(NativeView(row));
  }
  return view;
}

std::string_view Describe(Kind kind) {
  switch (kind) {
    case Kind::kPut:
      return "put";
    case Kind::kDelete:
      return "delete";
    case Kind::kRange:
      return "range";
    case Kind::kTxn:
      return "txn";
    case Kind::kCompact:
      return "compact";
    case Kind::kGrant:
      return "grant";
    case Kind::kRevoke:
      return "revoke";
    case Kind::kAlarm:
      return "alarm";
  }
  return "?";
}

std::string Describe(const Request& request) {
  std::string text(Describe(request.kind));
  if (request.method != NativeMethod::kNone) {
    constexpr std::string_view kNames[] = {
        "",          "Put", "PutWithTtl", "Delete", "DeletePrefix", "Batch",
        "Increment", "Get", "BatchGet",   "GetTtl", "Scan"};
    text = kNames[static_cast<size_t>(request.method)];
  }
  if (!request.key.empty()) text += " " + request.key;
  if (!request.end.empty()) text += ".." + request.end;
  if (request.kind == Kind::kPut) text += "=" + request.value.substr(0, 16);
  if (request.delta) text += fmt::format("old{:+}", *request.delta);
  if (request.revision != 0) text += fmt::format(" at {}", request.revision);
  if (request.lease != 0) text += fmt::format(" lease {}", request.lease);
  if (request.ttl != 0) text += fmt::format(" for {} s", request.ttl);
  if (request.keeps_lease) text += " keep_ttl";
  if (request.kind == Kind::kAlarm) {
    text += fmt::format(" {} of {:x}{}", static_cast<int>(request.alarm.type), request.alarm.member,
                        request.lifts ? " lifted" : "");
  }
  if (request.limit != 0) text += fmt::format(" limit {}", request.limit);
  if (request.serializable) text += " serializable";
  for (const Condition& condition : request.conditions) {
    text += fmt::format(" if({} {} {} {}{})", condition.key, static_cast<int>(condition.field),
                        static_cast<int>(condition.relation), condition.number, condition.value);
  }
  for (const Request& part : request.then) text += " then(" + Describe(part) + ")";
  for (const Request& part : request.otherwise) text += " else(" + Describe(part) + ")";
  return text;
}

std::string Describe(const Answer& answer) {
  if (answer.refusal == Refusal::kCompacted) return "compacted";
  if (answer.refusal == Refusal::kFuture) return "future revision";
  if (answer.refusal == Refusal::kKeyNotFound) return "no such key";
  if (answer.refusal == Refusal::kLeaseNotFound) return "no such lease";
  if (answer.refusal == Refusal::kLeaseExists) return "lease already exists";
  if (answer.refusal == Refusal::kNoSpace) return "no space";
  if (answer.refusal == Refusal::kCorrupt) return "corrupt";
  if (answer.refusal == Refusal::kNotANumber) return "not a number";
  std::string text = fmt::format("revision {} count {}", answer.revision, answer.count);
  if (answer.more) text += " more";
  if (answer.expires) text += " expires";
  if (answer.succeeded) text += " succeeded";
  for (const Row& row : answer.rows) {
    text += fmt::format(" [{}={} create {} mod {} version {} lease {}]", row.key,
                        row.value.substr(0, 16), row.create, row.mod, row.version, row.lease);
  }
  for (const Answer& part : answer.parts) text += " (" + Describe(part) + ")";
  return text;
}

const Row* Model::Find(const std::vector<Version>& versions, int64_t at) const {
  for (auto version = versions.rbegin(); version != versions.rend(); ++version) {
    if (version->mod <= at) return version->row ? &*version->row : nullptr;
  }
  return nullptr;
}

const Row* Model::Current(const std::string& key) const {
  const auto found = keys_.find(key);
  if (found == keys_.end() || !found->second.back().row) return nullptr;
  return &*found->second.back().row;
}

// All changes of keys go through this function, which also updates leases and events.
void Model::SetVersion(const std::string& key, int64_t at, std::optional<Row> row) {
  std::vector<Version>& versions = keys_[key];
  Event event{.revision = at, .deletion = !row};
  event.row = row ? *row : Row{.key = key, .value = {}, .create = 0, .mod = at};
  if (!versions.empty()) event.previous = versions.back().row;
  if (event.previous && event.previous->lease != 0) {
    leases_[event.previous->lease].keys.erase(key);
  }
  if (event.row.lease != 0) leases_[event.row.lease].keys.insert(key);
  events_.push_back(std::move(event));
  if (!versions.empty() && versions.back().mod == at) versions.pop_back();
  versions.push_back({.mod = at, .row = std::move(row)});
}

bool Model::Holds(const Condition& condition) const {
  const Row* row = Current(condition.key);
  switch (condition.field) {
    case Condition::Field::kValue:
      return row != nullptr && Satisfies(row->value, condition.relation, condition.value);
    case Condition::Field::kVersion:
      return Satisfies(row ? row->version : 0, condition.relation, condition.number);
    case Condition::Field::kCreate:
      return Satisfies(row ? row->create : 0, condition.relation, condition.number);
    case Condition::Field::kMod:
      return Satisfies(row ? row->mod : 0, condition.relation, condition.number);
  }
  return false;
}

bool Model::HasTtl(const std::string& key) const {
  const Row* row = Current(key);
  return row != nullptr && row->lease == kTtlLease;
}

void Model::Put(const Request& request, int64_t at, Answer& answer) {
  const Row* old = Current(request.key);
  if (old != nullptr && request.previous) answer.rows.push_back(*old);
  Row row{.key = request.key,
          .value = request.value,
          .create = at,
          .mod = at,
          .version = 1,
          .lease = request.ttl > 0 ? kTtlLease : request.lease};
  if (request.delta) {
    answer.count = CounterIn(old).value() + *request.delta;
    row.value = std::to_string(answer.count);
  }
  if (old != nullptr) {
    if (request.keeps_lease || request.delta) row.lease = old->lease;
    if (request.keeps_value) row.value = old->value;
    row.create = old->create;
    row.version = old->version + 1;
  }
  SetVersion(request.key, at, std::move(row));
}

void Model::Delete(const Request& request, int64_t at, Answer& answer) {
  std::vector<std::string> gone;
  for (auto key = keys_.lower_bound(request.key); key != keys_.end(); ++key) {
    if (!InRange(key->first, request)) break;
    const std::optional<Row>& row = key->second.back().row;
    if (!row) continue;
    ++answer.count;
    if (request.previous) answer.rows.push_back(*row);
    gone.push_back(key->first);
  }
  for (const std::string& key : gone) SetVersion(key, at, std::nullopt);
}

Answer Model::Read(const Request& range, int64_t at) const {
  Answer answer;
  answer.revision = revision_;
  const int64_t revision = range.revision > 0 ? range.revision : at;
  if (range.revision > revision_) {
    answer.refusal = Refusal::kFuture;
    return answer;
  }
  if (range.revision > 0 && range.revision < compacted_) {
    answer.refusal = Refusal::kCompacted;
    return answer;
  }
  for (auto key = keys_.lower_bound(range.key); key != keys_.end(); ++key) {
    if (!InRange(key->first, range)) break;
    const Row* row = Find(key->second, revision);
    if (row == nullptr) continue;
    ++answer.count;
    if (range.count_only) continue;
    if (range.limit > 0 && answer.rows.size() == static_cast<size_t>(range.limit)) {
      answer.more = true;
    } else {
      answer.rows.push_back(*row);
    }
  }
  return answer;
}

Refusal Model::CheckRanges(const std::vector<Request>& requests) const {
  for (const Request& request : requests) {
    if (request.kind == Kind::kPut && request.lease != 0 && !leases_.contains(request.lease)) {
      return Refusal::kLeaseNotFound;
    }
    if (request.keeps_lease && Current(request.key) == nullptr) return Refusal::kKeyNotFound;
    if (request.delta && !CounterIn(Current(request.key))) return Refusal::kNotANumber;
    if (request.kind != Kind::kRange || request.revision == 0) continue;
    if (request.revision > revision_) return Refusal::kFuture;
    if (request.revision < compacted_) return Refusal::kCompacted;
  }
  return Refusal::kNone;
}

Answer Model::Txn(const Request& request) {
  Answer answer;
  answer.succeeded = std::all_of(request.conditions.begin(), request.conditions.end(),
                                 [this](const Condition& c) { return Holds(c); });
  const std::vector<Request>& parts = answer.succeeded ? request.then : request.otherwise;
  if (const Refusal refusal = CheckRanges(parts); refusal != Refusal::kNone) {
    return {.refusal = refusal};
  }
  const int64_t next = revision_ + 1;
  bool changed = false;
  for (const Request& part : parts) {
    Answer& reply = answer.parts.emplace_back();
    if (part.kind == Kind::kPut) {
      Put(part, next, reply);
      changed = true;
    } else if (part.kind == Kind::kDelete) {
      Delete(part, next, reply);
      changed = changed || reply.count > 0;
    } else {
      // Reads see the transaction's own earlier writes.
      reply = Read(part, next);
    }
    reply.revision = changed ? next : revision_;
  }
  if (changed) revision_ = next;
  answer.revision = revision_;
  return answer;
}

Answer Model::Grant(const Request& request, uint64_t index) {
  if (leases_.contains(request.lease)) return {.refusal = Refusal::kLeaseExists};
  leases_[request.lease] = {.granted = index};
  return {.revision = revision_, .count = request.ttl};
}

Answer Model::Revoke(const Request& request) {
  if (!leases_.contains(request.lease)) return {.refusal = Refusal::kLeaseNotFound};
  End(request.lease);
  return {.revision = revision_};
}

// Deletes all keys of the lease at one revision, in key order.
void Model::End(int64_t lease) {
  const std::set<std::string> keys = leases_.at(lease).keys;
  if (!keys.empty()) ++revision_;
  for (const std::string& key : keys) SetVersion(key, revision_, std::nullopt);
  leases_.erase(lease);
}

// Deletes the keys with a TTL that the command expired at the next revisions.
void Model::ExpireKeys(const CommittedCommand& command) {
  while (command.expired_keys.contains(revision_ + 1)) {
    ++revision_;
    for (const std::string& key : command.expired_keys.at(revision_)) {
      SetVersion(key, revision_, std::nullopt);
    }
  }
}

std::vector<int64_t> Model::Expire(const CommittedCommand& command) {
  std::vector<int64_t> ended;
  if (Raised(Alarm::Type::kCorrupt)) return ended;
  ExpireKeys(command);
  for (const auto& [lease, granted] : command.expired) {
    const auto found = leases_.find(lease);
    if (found == leases_.end() || found->second.granted != granted) continue;
    End(lease);
    ended.push_back(lease);
    ExpireKeys(command);
  }
  return ended;
}

std::vector<int64_t> Model::ApplyOwn(const CommittedCommand& command) {
  if (command.raised) alarms_.insert(*command.raised);
  if (command.lifted) alarms_.erase(*command.lifted);
  if (command.inner) Apply(*command.inner);
  return Expire(command);
}

Answer Model::Raise(const Request& request) {
  const bool changes = request.lifts ? alarms_.erase(request.alarm) > 0 : true;
  if (!request.lifts) alarms_.insert(request.alarm);
  return {.revision = revision_, .count = changes ? 1 : 0};
}

bool Model::Raised(Alarm::Type type) const {
  return std::any_of(alarms_.begin(), alarms_.end(),
                     [type](const Alarm& alarm) { return alarm.type == type; });
}

Refusal Model::CheckAlarms(const Request& request) const {
  if (request.kind == Kind::kAlarm) return Refusal::kNone;
  if (Raised(Alarm::Type::kCorrupt)) return Refusal::kCorrupt;
  const auto puts = [](const std::vector<Request>& parts) {
    return std::any_of(parts.begin(), parts.end(),
                       [](const Request& part) { return part.kind == Kind::kPut; });
  };
  const bool grows = request.kind == Kind::kPut || request.kind == Kind::kGrant ||
                     puts(request.then) || puts(request.otherwise);
  return grows && Raised(Alarm::Type::kNoSpace) ? Refusal::kNoSpace : Refusal::kNone;
}

Answer Model::Apply(const Request& request, uint64_t index) {
  if (const Refusal refusal = CheckAlarms(request); refusal != Refusal::kNone) {
    return {.refusal = refusal};
  }
  Answer answer;
  switch (request.kind) {
    case Kind::kPut:
      if (const Refusal refusal = CheckRanges({request}); refusal != Refusal::kNone) {
        return {.refusal = refusal};
      }
      Put(request, revision_ + 1, answer);
      answer.revision = ++revision_;
      return answer;
    case Kind::kDelete:
      Delete(request, revision_ + 1, answer);
      if (answer.count > 0) ++revision_;
      answer.revision = revision_;
      return answer;
    case Kind::kTxn:
      return Txn(request);
    case Kind::kCompact:
      if (request.revision <= compacted_) {
        answer.refusal = Refusal::kCompacted;
      } else if (request.revision > revision_) {
        answer.refusal = Refusal::kFuture;
      } else {
        compacted_ = request.revision;
        compactions_.push_back(compacted_);
        answer.revision = revision_;
      }
      return answer;
    case Kind::kGrant:
      return Grant(request, index);
    case Kind::kRevoke:
      return Revoke(request);
    case Kind::kAlarm:
      return Raise(request);
    case Kind::kRange:
      break;
  }
  FailCheck(__FILE__, __LINE__, "a range request never enters the log");
}

std::vector<Row> Model::Rows() const {
  std::vector<Row> rows;
  for (const auto& [key, versions] : keys_) {
    if (versions.back().row) rows.push_back(*versions.back().row);
  }
  return rows;
}

namespace {

std::string Where(const Operation& operation) {
  return fmt::format("operation {} ({}, sent at {} ms)", operation.id, Describe(operation.request),
                     operation.invoked / kMillisecond);
}

// Whether this is a native read whose response doesn't say at which revision it was served.
bool IsReadWithoutRevision(const Operation& operation) {
  return operation.request.method != NativeMethod::kNone && IsRead(operation.request) &&
         operation.outcome == Outcome::kAnswered && operation.answer.refusal == Refusal::kNone &&
         operation.answer.revision == 0;
}

// Checks that only keys with a TTL expired, and none of them early. A second of a TTL lasts at
// least `second`.
std::optional<std::string> CheckKeyTtls(const Operations& history,
                                        const std::vector<CommittedCommand>& committed, Time second,
                                        Time tolerance) {
  std::map<std::string, Time> earliest;  // From the last put that set the key's TTL.
  Model model;
  for (const CommittedCommand& command : committed) {
    for (const auto& [revision, keys] : command.expired_keys) {
      for (const std::string& key : keys) {
        if (!model.HasTtl(key)) return fmt::format("{} expired although it has no TTL", key);
        if (command.at >= earliest.at(key) - tolerance) continue;
        return fmt::format("{} expired {} ms early, at revision {}", key,
                           (earliest.at(key) - command.at) / kMillisecond, revision);
      }
    }
    model.ApplyOwn(command);
    if (command.id == 0) continue;
    const Operation& operation = history[command.id - 1];
    if (!model.Apply(operation.request, command.index).succeeded) continue;
    for (const Request& part : operation.request.then) {
      if (part.ttl > 0) earliest[part.key] = operation.invoked + part.ttl * second;
    }
  }
  return std::nullopt;
}

class Checker {
 public:
  Checker(const Operations& history, const std::vector<CommittedCommand>& committed)
      : history_(history), committed_(committed) {
    for (const Operation& operation : history_) by_id_[operation.id] = &operation;
  }

  std::optional<std::string> Check() {
    if (auto fault = Replay()) return fault;
    if (auto fault = CheckAnswered()) return fault;
    if (auto fault = CheckReads()) return fault;
    return CheckRealTime();
  }

 private:
  // Replays the log and compares the answers to its commands.
  std::optional<std::string> Replay() {
    reads_due_ = ReadsByRevision();
    reads_at_ = reads_due_.begin();
    AnswerReads(0);
    for (size_t i = 0; i < committed_.size(); ++i) {
      const int64_t place = static_cast<int64_t>(i) + 1;
      const OperationId id = committed_[i].id;
      if (id == 0) {
        model_.ApplyOwn(committed_[i]);
        AnswerReads(place);
        continue;
      }
      const auto found = by_id_.find(id);
      if (found == by_id_.end()) return fmt::format("no client sent operation {}", id);
      const Operation& operation = *found->second;
      if (!done_.emplace(id, place).second) {
        return Where(operation) + " took effect twice";
      }
      const Answer answer =
          NativeView(operation.request, model_.Apply(operation.request, committed_[i].index));
      // Native errors don't reveal whether an alarm stopped the write before or after the log.
      const bool stopped_by_alarm =
          operation.request.method != NativeMethod::kNone && answer.refusal != Refusal::kNone;
      if (operation.outcome == Outcome::kRefused && !stopped_by_alarm) {
        return Where(operation) + " took effect although its client was told that it did not";
      }
      if (operation.outcome == Outcome::kAnswered && answer != operation.answer) {
        return fmt::format("{} returned \"{}\" instead of \"{}\"", Where(operation),
                           Describe(operation.answer), Describe(answer));
      }
      if (model_.compacted() != compactions_.back().second) {
        compactions_.emplace_back(place, model_.compacted());
      }
      AnswerReads(place);
    }
    return wrong_read_;
  }

  std::optional<std::string> CheckAnswered() const {
    for (const Operation& operation : history_) {
      if (operation.outcome != Outcome::kAnswered || IsRead(operation.request)) continue;
      // A member with a quota refuses a write before it reaches the log. In the native API, only a
      // final result counts as such an answer, and it must come from the log.
      const bool may_skip_log = operation.answer.refusal == Refusal::kNoSpace &&
                                operation.request.method == NativeMethod::kNone;
      if (!done_.contains(operation.id) && !may_skip_log) {
        return Where(operation) + " was acknowledged but is missing from the log";
      }
    }
    return std::nullopt;
  }

  // Successful reads, by the revision in their response header.
  std::multimap<int64_t, const Operation*> ReadsByRevision() const {
    std::multimap<int64_t, const Operation*> reads;
    for (const Operation& operation : history_) {
      if (operation.outcome != Outcome::kAnswered || !IsRead(operation.request)) continue;
      if (operation.answer.refusal == Refusal::kNone && !IsReadWithoutRevision(operation)) {
        reads.emplace(operation.answer.revision, &operation);
      }
    }
    return reads;
  }

  // The model has just reached a revision: compares the reads that were made at it.
  void AnswerReads(int64_t place) {
    revisions_.push_back(model_.revision());
    first_places_.try_emplace(model_.revision(), place);
    for (; reads_at_ != reads_due_.end() && reads_at_->first <= model_.revision(); ++reads_at_) {
      const Operation& operation = *reads_at_->second;
      read_places_[operation.id] = place;
      if (wrong_read_ || reads_at_->first != model_.revision()) {
        if (!wrong_read_) wrong_read_ = Where(operation) + " returned an unknown revision";
        continue;
      }
      Request plain = operation.request;
      // Whether the revision was already compacted depends on time; CheckRealTime looks at that.
      Answer answer = NativeView(plain, ReadIgnoringCompaction(plain));
      if (answer != operation.answer) {
        wrong_read_ = fmt::format("{} returned \"{}\" instead of \"{}\"", Where(operation),
                                  Describe(operation.answer), Describe(answer));
      }
    }
  }

  Answer ReadIgnoringCompaction(Request range) const {
    if (range.kind == Kind::kTxn) {
      Answer answer{.revision = model_.revision()};
      answer.succeeded = std::ranges::all_of(
          range.conditions, [this](const Condition& each) { return model_.Holds(each); });
      for (const Request& part : answer.succeeded ? range.then : range.otherwise) {
        answer.parts.push_back(ReadIgnoringCompaction(part));
      }
      return answer;
    }
    if (range.revision > model_.revision()) return model_.Read(range, model_.revision());
    const int64_t at = range.revision > 0 ? range.revision : model_.revision();
    range.revision = 0;
    return model_.Read(range, at);
  }

  std::optional<std::string> CheckReads() {
    if (wrong_read_) return wrong_read_;
    if (reads_at_ != reads_due_.end()) {
      return Where(*reads_at_->second) + " returned an unknown revision";
    }
    for (const Operation& operation : history_) {
      if (operation.request.kind == Kind::kRange &&
          operation.answer.refusal == Refusal::kCompacted &&
          operation.request.revision >= model_.compacted()) {
        return Where(operation) + " was refused as compacted, but its revision never was";
      }
    }
    return std::nullopt;
  }

  // Whether a read without a revision matches the store at some place from `first` on that was
  // committed before the read returned.
  bool MatchesSomePlace(const Operation& read, int64_t first) const {
    Request range = read.request;
    const int64_t requested = std::exchange(range.revision, 0);
    for (auto place = static_cast<size_t>(first); place < revisions_.size(); ++place) {
      if (place > 0 && committed_[place - 1].at > *read.returned) break;
      if (requested > revisions_[place]) continue;
      const Answer answer = model_.Read(range, requested > 0 ? requested : revisions_[place]);
      if (NativeView(read.request, answer) == read.answer) return true;
    }
    return false;
  }

  // In the order of the log, no operation may precede one that had returned before it was sent.
  std::optional<std::string> CheckRealTime() const {
    struct Event {
      Time at = 0;
      bool returns = false;
      const Operation* operation = nullptr;
    };
    std::vector<Event> events;
    for (const Operation& operation : history_) {
      const bool placed = done_.contains(operation.id) || read_places_.contains(operation.id) ||
                          operation.answer.refusal != Refusal::kNone ||
                          IsReadWithoutRevision(operation);
      if (!placed) continue;
      events.push_back({.at = operation.invoked, .returns = false, .operation = &operation});
      if (operation.outcome == Outcome::kAnswered && operation.returned) {
        events.push_back({.at = *operation.returned, .returns = true, .operation = &operation});
      }
    }
    // Of two events at the same time the invocation comes first, because they may overlap.
    std::sort(events.begin(), events.end(), [](const Event& a, const Event& b) {
      return std::tuple(a.at, a.returns, a.operation->id) <
             std::tuple(b.at, b.returns, b.operation->id);
    });
    int64_t passed = 0;  // The latest place of all operations that have returned.
    const Operation* by = nullptr;
    for (const Event& event : events) {
      const Operation& operation = *event.operation;
      const auto done = done_.find(operation.id);
      const auto read = read_places_.find(operation.id);
      if (!event.returns) {
        const Operation* before = by;
        if (done != done_.end() && done->second <= passed) {
          return fmt::format("{} took effect before {}, which had already returned",
                             Where(operation), before == nullptr ? "?" : Where(*before));
        }
        if (read != read_places_.end() && !operation.request.serializable &&
            LastPlaceOf(operation.answer.revision) < passed) {
          return fmt::format("{} returned stale data (\"{}\"): {} had already returned",
                             Where(operation), Describe(operation.answer),
                             before == nullptr ? "?" : Where(*before));
        }
        if (IsReadWithoutRevision(operation) &&
            !MatchesSomePlace(operation, operation.request.serializable ? 0 : passed)) {
          return fmt::format("{} returned \"{}\", which was never true during the call",
                             Where(operation), Describe(operation.answer));
        }
        if (operation.request.kind == Kind::kRange && !operation.request.serializable &&
            operation.answer.refusal == Refusal::kNone && operation.request.revision > 0 &&
            CompactedAt(passed) > operation.request.revision) {
          return Where(operation) + " succeeded although its revision had been compacted";
        }
        continue;
      }
      // Serializable reads may be stale, so they put no bound on later operations.
      if (operation.request.serializable) continue;
      const int64_t place = done != done_.end()          ? done->second
                            : read != read_places_.end() ? read->second
                                                         : 0;
      if (place > passed) {
        passed = place;
        by = &operation;
      }
    }
    return std::nullopt;
  }

  // The last place at which the revision was still the latest one.
  int64_t LastPlaceOf(int64_t revision) const {
    const auto next = first_places_.upper_bound(revision);
    return next == first_places_.end() ? static_cast<int64_t>(committed_.size()) : next->second - 1;
  }
  int64_t CompactedAt(int64_t place) const {
    int64_t compacted = -1;
    for (const auto& [at, revision] : compactions_) {
      if (at <= place) compacted = revision;
    }
    return compacted;
  }

  const Operations& history_;
  const std::vector<CommittedCommand>& committed_;
  // Never iterated, because the order of these maps is random.
  std::unordered_map<OperationId, const Operation*> by_id_;
  Model model_;
  std::unordered_map<OperationId, int64_t> done_;         // Places of commands in the log.
  std::unordered_map<OperationId, int64_t> read_places_;  // The earliest possible place of reads.
  std::map<int64_t, int64_t> first_places_;               // The place where each revision began.
  std::vector<int64_t> revisions_;                        // By place.
  std::vector<std::pair<int64_t, int64_t>> compactions_ = {{0, -1}};
  std::multimap<int64_t, const Operation*> reads_due_;
  std::multimap<int64_t, const Operation*>::const_iterator reads_at_;
  std::optional<std::string> wrong_read_;
};

}  // namespace

Model Replayed(const Operations& history, const std::vector<CommittedCommand>& committed) {
  Model model;
  for (const CommittedCommand& command : committed) {
    model.ApplyOwn(command);
    if (command.id != 0) model.Apply(history[command.id - 1].request, command.index);
  }
  return model;
}

std::optional<std::string> CheckLeases(const Operations& history,
                                       const std::vector<CommittedCommand>& committed,
                                       const std::vector<Renewal>& renewals,
                                       int64_t fastest_clock) {
  // Members report remaining times in whole units.
  constexpr Time kTolerance = kMillisecond;
  constexpr int64_t kFastestGoodClock = 1005;
  const Time second = kSecond * kFastestGoodClock / std::max(kFastestGoodClock, fastest_clock);
  struct Lifetime {
    Time begun = 0;
    Time ended = INT64_MAX;
    bool revoked = false;
    int64_t ttl = 0;
  };
  std::map<int64_t, std::vector<Lifetime>> lives;
  Model model;
  for (const CommittedCommand& command : committed) {
    for (const int64_t lease : model.ApplyOwn(command)) lives[lease].back().ended = command.at;
    if (command.id == 0) continue;
    const Request& request = history[command.id - 1].request;
    if (model.Apply(request, command.index).refusal != Refusal::kNone) continue;
    if (request.kind == Kind::kGrant) {
      lives[request.lease].push_back({.begun = command.at, .ttl = request.ttl});
    } else if (request.kind == Kind::kRevoke) {
      // A leader may still renew a lease whose revocation only its Raft core knows to be committed.
      lives[request.lease].back().ended = command.applied_at;
      lives[request.lease].back().revoked = true;
    }
  }
  for (const auto& [lease, all] : lives) {
    for (const Lifetime& life : all) {
      if (life.revoked || life.ended >= life.begun + life.ttl * second - kTolerance) continue;
      return fmt::format("lease {} with a TTL of {} s ended {} ms after it was granted", lease,
                         life.ttl, (life.ended - life.begun) / kMillisecond);
    }
  }
  for (const Renewal& renewal : renewals) {
    // The lease may have been granted several times. The renewal belongs to a life that had begun
    // when it returned, and had not ended when it was sent.
    const std::vector<Lifetime>& all = lives[renewal.lease];
    const bool holds =
        std::any_of(all.begin(), all.end(), [&renewal, second](const Lifetime& life) {
          if (life.begun > renewal.returned || life.ended < renewal.invoked) return false;
          return life.revoked ||
                 life.ended >= renewal.invoked + renewal.seconds * second - kTolerance;
        });
    if (holds) continue;
    return fmt::format("lease {} ended too early: it was renewed for {} s between {} and {} ms",
                       renewal.lease, renewal.seconds, renewal.invoked / kMillisecond,
                       renewal.returned / kMillisecond);
  }
  const bool keys_expired = std::ranges::any_of(
      committed, [](const CommittedCommand& command) { return !command.expired_keys.empty(); });
  return keys_expired ? CheckKeyTtls(history, committed, second, kTolerance) : std::nullopt;
}

std::optional<std::string> CheckHistory(const Operations& history,
                                        const std::vector<CommittedCommand>& committed) {
  return Checker(history, committed).Check();
}

}  // namespace kv::sim
