// Client sessions, which make a write take effect at most once (docs/design/exactly-once.md).
#pragma once

#include <cstddef>
#include <cstdint>
#include <list>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/users.h"

namespace kv {

// The results of commands depend on these limits, so changing them needs a new cluster version.
struct SessionLimits {
  // A user's share is half of what the other users have left of `pool`, but at least `share_min`.
  size_t pool = 262'144;
  size_t share_min = 256;
  size_t total_max = 524'288;
};

// Returns bytes to append to an encoded Command. They set its identity and the min_version it
// needs.
std::string EncodeIdentity(const WriteIdentity& identity);

// Returns the owner of the sessions that this user opens, which is empty without authentication.
std::string_view SessionOwnerOf(std::string_view user, const Users& users);

absl::Status SessionExpiredError();

// Returns the reply that a session in `view` remembers for this write, if there is one. Reads the
// disk.
std::optional<Reply> FindRememberedReply(const View& view, const WriteIdentity& identity,
                                         std::string_view owner);

// All sessions, in memory. Each change also goes into the batch, so the table must be loaded again
// if that batch is discarded. Only the apply loop may use it.
class SessionTable {
 public:
  static absl::StatusOr<SessionTable> Load(const View& view, SessionLimits limits);
  SessionTable(SessionTable&&) = default;
  SessionTable& operator=(SessionTable&&) = default;

  // Applies the SESSION_OPEN command at `index`.
  Reply Open(Batch& batch, const CommandView& command, Index index, std::string_view owner);
  // Applies the command at `index` that has this identity. Calls `execute`, which must reply with a
  // WriteResult, unless an earlier attempt has been executed or might have been.
  Reply RunOnce(Batch& batch, const WriteIdentity& identity, Index index, std::string_view owner,
                absl::FunctionRef<Reply()> execute);
  // Deletes the sessions that nobody can use any more, because this change removed their owners.
  void DropOrphans(Batch& batch, const Users& before, const Users& after);

  // What a session stores, apart from its owner.
  struct Session {
    uint64_t id = 0;
    uint64_t nonce = 0;
    Index last_used = 0;
    // The latest write. Its `result` is an encoded WriteResult.
    uint64_t sequence = 0;
    uint32_t checksum = 0;
    std::string result = {};
  };

 private:
  using Sessions = std::list<Session>;  // The least recently used is first.
  using Owners = std::map<std::string, Sessions, std::less<>>;
  struct Place {
    Owners::iterator owner;
    Sessions::iterator session;
  };

  explicit SessionTable(SessionLimits limits) : limits_(limits) {}
  void Add(std::string_view owner, Session session);
  void EvictOldest(Batch& batch, Sessions& sessions);

  SessionLimits limits_;
  Owners owners_;
  std::unordered_map<uint64_t, Place> places_;
};

}  // namespace kv
