/// @file
/// Keys, ranges, transactions and events. All are plain values. Keys and values may hold any bytes.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace kvd {

/// A position in the history of the store. Each request that changes keys adds 1.
using Revision = int64_t;

/// A key with its value.
struct KeyValue {
  std::string key = {};          ///< The key, which is never empty.
  std::string value = {};        ///< The value, which may be empty.
  Revision create_revision = 0;  ///< When the key was created.
  Revision mod_revision = 0;     ///< When the key was last changed.
  int64_t version = 0;           ///< The number of puts since the key was created, from 1.
  int64_t lease = 0;             ///< The ID of the key's lease, or 0.
};

/// The keys in the half-open range [`begin`, `end`), in bytewise order.
struct KeyRange {
  static KeyRange Key(std::string key);               ///< One key.
  static KeyRange Prefix(const std::string& prefix);  ///< All keys with a prefix, which may be "".

  std::string begin = {};  ///< The first key.
  std::string end = {};    ///< Not included. "" selects only `begin`. One zero byte means no end.
};

/// A condition of a transaction.
struct Compare {
  /// The field of KeyValue to compare.
  enum Field { kVersion, kCreateRevision, kModRevision, kValue };
  /// How the stored field must relate to the given one.
  enum Relation { kEqual, kGreater, kLess, kNotEqual };

  /// True if the key was last changed at `revision`. With 0, true if the key does not exist.
  static Compare ModRevision(std::string key, Revision revision);
  static Compare Value(std::string key, std::string value);  ///< True if the key has this value.

  /// The key to check. For a missing key, the version and revisions are 0, and a kValue comparison
  /// is false.
  std::string key = {};
  Field field = kModRevision;  ///< The left side.
  Relation relation = kEqual;  ///< The operator.
  int64_t number = 0;          ///< The right side, except for kValue.
  std::string value = {};      ///< The right side for kValue.
};

/// An operation of a transaction.
struct Op {
  /// The kinds of operations.
  enum Kind { kGet, kPut, kDelete };

  static Op Get(KeyRange range);  ///< Reads keys into TxnResult::found.
  static Op Put(std::string key, std::string value, int64_t lease = 0);  ///< As Client::Put.
  static Op Delete(KeyRange range);                                      ///< As Client::Delete.

  Kind kind = kGet;        ///< What the operation does.
  KeyRange range = {};     ///< A put uses only `begin`.
  std::string value = {};  ///< Only for a put.
  int64_t lease = 0;       ///< Only for a put.
};

/// A transaction. It is atomic, and all its changes get the same revision.
struct Txn {
  std::vector<Compare> when = {};  ///< The conditions.
  std::vector<Op> then = {};       ///< Runs if all conditions are true.
  std::vector<Op> otherwise = {};  ///< Runs if a condition is false.
};

/// The result of a transaction.
struct TxnResult {
  bool succeeded = false;            ///< Whether all conditions were true.
  Revision revision = 0;             ///< The revision of the store after the transaction.
  std::vector<KeyValue> found = {};  ///< The keys of all gets, in the order of the operations.
  int64_t deleted = 0;               ///< The number of deleted keys.
};

/// One acquisition of a lock. Get it from Lock::fence.
struct Fence {
  std::string key = {};     ///< Lock::key.
  Revision token = 0;       ///< Lock::fencing_token.
  uint64_t cluster_id = 0;  ///< The cluster that granted the lock.
};

/// A change of one key.
struct Event {
  bool deleted = false;  ///< False for a put.
  KeyValue kv = {};      ///< The new state. A deletion has only `key` and `mod_revision`.
};

}  // namespace kvd
