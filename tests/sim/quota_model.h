// The true use of quotas, computed from the log without the product's code for keys or quotas.
//
// The model keeps every version of every key, and adds them up for each question. It ignores the
// differences that the leader proposes. It decides itself which writes are refused.
#pragma once

#include <fmt/format.h>

#include <algorithm>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/quota.pb.h"
#include "tests/sim/member_port.h"

namespace kv::sim {

struct TrueUse {
  int64_t keys = 0;
  int64_t bytes = 0;
  int64_t history_bytes = 0;  // 0 until the first measurement.
  int64_t writes = 0;

  std::string Text(const std::string& prefix) const {
    return fmt::format("; {}: {} keys, {} bytes, {} of history, {} writes", prefix, keys, bytes,
                       history_bytes, writes);
  }
};

class QuotaModel {
 public:
  void Apply(const Entry& entry) {
    namespace internal = kvd::internal;
    if (entry.kind != EntryKind::kCommand) return;
    const auto command = Parsed<internal::Command>(entry.data);
    const std::string& body = command.body();
    etcdserverpb::TxnRequest txn;
    switch (command.kind()) {
      case internal::PUT:
        *txn.add_success()->mutable_request_put() = Parsed<etcdserverpb::PutRequest>(body);
        return Write(txn, command.over_rate());
      case internal::DELETE_RANGE:
        Delete(Parsed<etcdserverpb::DeleteRangeRequest>(body));
        return Finish();
      case internal::TXN:
        return Write(Parsed<etcdserverpb::TxnRequest>(body), command.over_rate());
      case internal::COMPACT:
        compacted_ = std::max(compacted_, Parsed<etcdserverpb::CompactionRequest>(body).revision());
        return;
      case internal::LEASE_GRANT:
        leases_.insert(Parsed<etcdserverpb::LeaseGrantRequest>(body).id());
        return;
      case internal::LEASE_EXPIRE:
        return Expire(Parsed<internal::LeaseExpiry>(body), entry.term);
      case internal::QUOTA_SET:
        return Set(Parsed<kvd::v1::Quota>(body), entry.index);
      case internal::QUOTA_REMOVE:
        quotas_.erase(Parsed<kvd::v1::QuotaRemoveRequest>(body).prefix());
        return;
      case internal::QUOTA_CORRECTION:
        return Correct(Parsed<internal::QuotaCorrection>(body), entry.index);
      default:
        return;
    }
  }
  // A restore raises the revision, and marks all older ones as compacted.
  void Bump(int64_t revisions) { compacted_ = revision_ += revisions; }

  std::string Text() const {
    std::string text = fmt::format("revision {}", revision_);
    for (const auto& [prefix, quota] : quotas_) text += UseOf(quota).Text(prefix);
    return text;
  }
  // Whether every use has the data from before its quota, and no compacted history.
  bool IsMeasured() const {
    return std::ranges::all_of(quotas_,
                               [this](auto& each) { return each.second.measured == compacted_; });
  }
  bool WasWritten(const std::string& value) const {
    return std::ranges::count(versions_, value, &Version::value) > 0;
  }
  int64_t revision() const { return revision_; }
  int refusals() const { return refusals_; }

 private:
  struct Version {
    std::string key;
    std::string value = {};  // Empty for a deletion.
    int64_t lease = 0;
    int64_t written = 0;
    int64_t ended = 0;  // 0 while it is live. A deletion ends at its own revision.
  };
  struct Limits {
    kvd::v1::Quota most;
    int64_t created = 0;  // The revision.
    uint64_t stamp = 0;
    std::optional<int64_t> measured = {};  // The compacted revision that the leader has seen.
  };
  using Ops = std::vector<etcdserverpb::RequestOp>;

  static int64_t Bytes(const std::string& key, const std::string& value) {
    return std::ssize(key) + std::ssize(value) + 64;
  }
  TrueUse UseOf(const Limits& quota) const {
    TrueUse use;
    for (const Version& each : versions_) {
      if (!each.key.starts_with(quota.most.prefix())) continue;
      const bool is_new = each.written > quota.created, is_live = each.ended == 0;
      const bool is_history = !is_live && quota.measured && each.ended > *quota.measured;
      if (is_live) ++use.keys;
      if (is_new && !each.value.empty()) ++use.writes;
      if (is_history) use.history_bytes += Bytes(each.key, each.value);
      if (quota.measured ? is_live || is_history : is_new) use.bytes += Bytes(each.key, each.value);
    }
    return use;
  }
  std::string ValueOf(const etcdserverpb::PutRequest& put) const {
    return put.ignore_value() ? versions_[live_.at(put.key())].value : put.value();
  }

  // The only comparison that the model knows is "the key does not exist".
  void Choose(const etcdserverpb::TxnRequest& txn, Ops& ops) const {
    const bool succeeds = txn.compare().empty() || !live_.contains(txn.compare(0).key());
    for (const etcdserverpb::RequestOp& op : succeeds ? txn.success() : txn.failure()) {
      op.has_request_txn() ? Choose(op.request_txn(), ops) : ops.push_back(op);
    }
  }
  bool Fits(const Limits& quota, const Ops& ops, bool over_rate) const {
    int64_t bytes = 0, keys = 0;
    std::set<std::string> deleted;  // Only deletions of single keys make room for keys.
    for (const etcdserverpb::RequestOp& op : ops) {
      const std::string& key =
          op.has_request_put() ? op.request_put().key() : op.request_delete_range().key();
      if (!key.starts_with(quota.most.prefix())) continue;
      if (op.has_request_put()) {
        bytes += Bytes(key, ValueOf(op.request_put()));
        if (!live_.contains(key)) ++keys;
      } else if (op.request_delete_range().range_end().empty() && live_.contains(key)) {
        deleted.insert(key);
      }
    }
    const auto fits = [](int64_t used, int64_t more, int64_t most) {
      return more <= 0 || most == 0 || used + more <= most;
    };
    if (bytes > 0 && over_rate && quota.most.writes_per_second() > 0) return false;
    const TrueUse use = UseOf(quota);
    return fits(use.bytes, bytes, quota.most.bytes()) &&
           fits(use.keys, keys - std::ssize(deleted), quota.most.keys());
  }
  void Write(const etcdserverpb::TxnRequest& txn, bool over_rate) {
    Ops ops;
    Choose(txn, ops);
    for (const etcdserverpb::RequestOp& op : ops) {
      const etcdserverpb::PutRequest& put = op.request_put();
      if (put.lease() != 0 && !leases_.contains(put.lease())) return;
      if (put.ignore_value() && !live_.contains(put.key())) return;
    }
    for (const auto& [prefix, quota] : quotas_) {
      if (Fits(quota, ops, over_rate)) continue;
      ++refusals_;
      return;
    }
    for (const etcdserverpb::RequestOp& op : ops) {
      const etcdserverpb::PutRequest& put = op.request_put();
      op.has_request_put() ? Add({put.key(), ValueOf(put), put.lease()})
                           : Delete(op.request_delete_range());
    }
    Finish();
  }
  void Add(Version version) {
    version.written = revision_ + 1;
    if (const auto old = live_.extract(version.key))
      versions_[old.mapped()].ended = version.written;
    if (version.value.empty()) {
      version.ended = version.written;
    } else {
      live_[version.key] = versions_.size();
    }
    versions_.push_back(std::move(version));
  }
  void Delete(const etcdserverpb::DeleteRangeRequest& range) {
    const std::string end = range.range_end().empty() ? range.key() + '\0' : range.range_end();
    for (const auto& [key, index] : std::map(live_)) {
      if (key >= range.key() && key < end) Add({key});
    }
  }
  void Expire(const kvd::internal::LeaseExpiry& expiry, Term term) {
    if (expiry.term() != term) return;
    for (const auto& lease : expiry.leases()) {
      leases_.erase(lease.id());
      for (const auto& [key, index] : std::map(live_)) {
        if (versions_[index].lease == lease.id()) Add({key});
      }
      Finish();
    }
  }
  void Finish() {
    if (!versions_.empty()) revision_ = std::max(revision_, versions_.back().written);
  }

  void Set(const kvd::v1::Quota& request, Index index) {
    const std::string& prefix = request.prefix();
    for (const auto& [other, quota] : quotas_) {
      if (other != prefix && (other.starts_with(prefix) || prefix.starts_with(other))) return;
    }
    quotas_.try_emplace(prefix, Limits{request, revision_, index})
        .first->second.most.MergeFrom(request);
  }
  void Correct(const kvd::internal::QuotaCorrection& correction, Index index) {
    for (const auto& difference : correction.differences()) {
      const auto quota = quotas_.find(difference.prefix());
      if (quota == quotas_.end() || quota->second.stamp != difference.stamp()) continue;
      quota->second.stamp = std::max(index, difference.stamp() + 1);
      quota->second.measured = correction.compacted();
    }
  }

  std::vector<Version> versions_;
  std::map<std::string, size_t> live_;  // The index in versions_.
  std::set<int64_t> leases_;
  std::map<std::string, Limits> quotas_;
  int64_t revision_ = 1;
  int64_t compacted_ = -1;
  int refusals_ = 0;
};

}  // namespace kv::sim
