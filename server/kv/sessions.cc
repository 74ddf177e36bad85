#include "server/kv/sessions.h"

#include <algorithm>
#include <utility>

#include "base/bytes.h"
#include "base/coverage.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/internal/command.pb.h"

namespace kv {
namespace {

using kvd::internal::WriteResult;
using Session = SessionTable::Session;

std::string EncodeSession(const Session& session, std::string_view owner) {
  constexpr size_t kFixedBytes = 32;
  std::string row;
  row.reserve(kFixedBytes + owner.size() + session.result.size());
  PutU64(row, session.nonce);
  PutU64(row, session.last_used);
  PutU64(row, session.sequence);
  PutU32(row, session.checksum);
  PutBytes(row, owner);
  return row.append(session.result);
}

struct StoredSession {
  Session session;
  std::string_view owner;  // Points into the row.
};
std::optional<StoredSession> DecodeSession(uint64_t id, std::string_view row) {
  ByteReader in(row);
  StoredSession stored{.session = {.id = id,
                                   .nonce = in.U64(),
                                   .last_used = in.U64(),
                                   .sequence = in.U64(),
                                   .checksum = in.U32()},
                       .owner = in.Bytes()};
  if (!in.ok()) return std::nullopt;
  stored.session.result = in.rest();
  return stored;
}

absl::Status AsFinal(const absl::Status& error) {
  ErrorDetails details = DetailsOf(error);
  details.set_is_final(true);
  return WithDetails(error, details);
}

// Keeps an error's code and details. Its text may contain keys.
std::string EncodeRejection(const absl::Status& error) {
  ErrorDetails details = DetailsOf(error);
  // Not every writer may see a quota's limit.
  if (details.reason() == ErrorDetails::REASON_QUOTA_EXCEEDED) details.clear_limit();
  WriteResult result;
  result.set_error_code(static_cast<uint32_t>(error.code()));
  result.set_error_details(details.SerializeAsString());
  return result.SerializeAsString();
}

// Returns the reply to another attempt of the session's latest write.
Reply ReplyToRetry(const Session& session, const WriteIdentity& identity) {
  if (identity.checksum != session.checksum) {
    return InvalidArgument(
        "the session has used sequence number {} for a different write; nothing was changed; give "
        "each write a higher number, and don't share a session between processes",
        identity.sequence);
  }
  WriteResult result;
  ErrorDetails details;
  if (!result.ParseFromString(session.result) || !details.ParseFromString(result.error_details())) {
    return InternalError("the session's result is malformed");
  }
  if (result.error_code() == 0) return Reply(session.result);
  const absl::Status error =
      MakeStatus(static_cast<absl::StatusCode>(result.error_code()),
                 "an earlier attempt of this write was rejected with {}; nothing was changed",
                 ErrorDetails::Reason_Name(details.reason()));
  return AsFinal(WithDetails(error, details));
}

}  // namespace

std::string EncodeIdentity(const WriteIdentity& identity) {
  kvd::internal::Command suffix;
  suffix.set_min_version(kSessionVersion);
  suffix.set_session(identity.session);
  suffix.set_session_nonce(identity.nonce);
  suffix.set_sequence(identity.sequence);
  suffix.set_checksum(identity.checksum);
  return suffix.SerializeAsString();
}

std::string_view SessionOwnerOf(std::string_view user, const Users& users) {
  return users.enabled ? user : std::string_view();
}

absl::Status SessionExpiredError() {
  return WithReason(ErrorDetails::REASON_SESSION_EXPIRED,
                    Aborted("the session has expired, or belongs to another user or cluster; kvd "
                            "doesn't know whether an earlier attempt of this write was applied; "
                            "open a new session"));
}

std::optional<Reply> FindRememberedReply(const View& view, const WriteIdentity& identity,
                                         std::string_view owner) {
  const std::optional<std::string> row = view.GetSession(identity.session).value_or(std::nullopt);
  if (!row) return std::nullopt;
  const std::optional<StoredSession> stored = DecodeSession(identity.session, *row);
  if (!stored || stored->owner != owner || stored->session.nonce != identity.nonce ||
      stored->session.sequence != identity.sequence) {
    return std::nullopt;
  }
  return ReplyToRetry(stored->session, identity);
}

absl::StatusOr<SessionTable> SessionTable::Load(const View& view, SessionLimits limits) {
  SessionTable table(limits);
  RETURN_IF_ERROR(view.VisitSessions([&table](uint64_t id, std::string_view row) {
    std::optional<StoredSession> stored = DecodeSession(id, row);
    if (!stored) return MalformedRowError("session");
    table.Add(stored->owner, std::move(stored->session));
    return absl::OkStatus();
  }));
  for (auto& [owner, sessions] : table.owners_) {
    sessions.sort([](const Session& a, const Session& b) { return a.last_used < b.last_used; });
  }
  return table;
}

void SessionTable::Add(std::string_view owner, Session session) {
  auto at = owners_.find(owner);
  if (at == owners_.end()) at = owners_.try_emplace(std::string(owner)).first;
  const uint64_t id = session.id;
  places_[id] = {.owner = at, .session = at->second.insert(at->second.end(), std::move(session))};
}

void SessionTable::EvictOldest(Batch& batch, Sessions& sessions) {
  batch.SetSession(sessions.front().id, std::nullopt);
  places_.erase(sessions.front().id);
  sessions.pop_front();
}

Reply SessionTable::Open(Batch& batch, const CommandView& command, Index index,
                         std::string_view owner) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::SessionOpen>(command));
  if (const auto at = owners_.find(owner); at != owners_.end()) {
    Sessions& own = at->second;
    const size_t of_others = places_.size() - own.size();
    const size_t share =
        std::max(limits_.share_min, (limits_.pool - std::min(limits_.pool, of_others)) / 2);
    // Evicting two at a time lets a user shrink toward a share that has become smaller.
    if (own.size() > share) EvictOldest(batch, own);
    if (own.size() >= share || places_.size() >= limits_.total_max) EvictOldest(batch, own);
  } else if (places_.size() >= limits_.total_max) {
    return WithReason(ErrorDetails::REASON_LIMIT_REACHED,
                      ResourceExhausted("other users have all {} sessions; delete unused users",
                                        limits_.total_max),
                      limits_.total_max);
  }
  Session session{.id = index, .nonce = request.nonce(), .last_used = index};
  batch.SetSession(index, EncodeSession(session, owner));
  Add(owner, std::move(session));
  WriteResult result;
  result.set_number(static_cast<int64_t>(index));
  return ReplyWithRevision(batch.revision(), std::move(result));
}

Reply SessionTable::RunOnce(Batch& batch, const WriteIdentity& identity, Index index,
                            std::string_view owner, absl::FunctionRef<Reply()> execute) {
  const auto found = places_.find(identity.session);
  if (found == places_.end()) return SessionExpiredError();
  const Place place = found->second;
  Session& session = *place.session;
  if (place.owner->first != owner || session.nonce != identity.nonce) return SessionExpiredError();
  if (identity.sequence < session.sequence || identity.sequence == 0) {
    COVER("session.attempt_after_the_next_write");
    return WithReason(ErrorDetails::REASON_SEQUENCE_TOO_OLD,
                      Aborted("the session has moved on to a later write; kvd doesn't know whether "
                              "an earlier attempt of this one was applied"));
  }
  if (identity.sequence == session.sequence) {
    COVER("session.attempt_gets_the_first_result");
    return ReplyToRetry(session, identity);
  }
  Reply reply = execute();
  // A rate limit only turns this attempt away.
  if (!reply.status.ok() && ReasonOf(reply.status) == ErrorDetails::REASON_RATE_LIMITED)
    return reply;
  session.sequence = identity.sequence;
  session.checksum = identity.checksum;
  session.result = reply.status.ok() ? reply.body : EncodeRejection(reply.status);
  session.last_used = index;
  Sessions& own = place.owner->second;
  own.splice(own.end(), own, place.session);
  batch.SetSession(session.id, EncodeSession(session, owner));
  if (!reply.status.ok()) reply.status = AsFinal(reply.status);
  return reply;
}

void SessionTable::DropOrphans(Batch& batch, const Users& before, const Users& after) {
  const auto drop_if_orphaned = [&](Owners::iterator at) {
    auto& [owner, sessions] = *at;
    if (after.enabled ? after.Find(owner) != nullptr : owner.empty()) return;
    while (!sessions.empty()) EvictOldest(batch, sessions);
    owners_.erase(at);
  };
  if (before.enabled != after.enabled) {
    for (auto next = owners_.begin(); next != owners_.end();) drop_if_orphaned(next++);
  }
  after.users.VisitChangesSince(before.users, [&](std::string_view name, const User*, const User*) {
    if (const auto at = owners_.find(name); at != owners_.end()) drop_if_orphaned(at);
  });
}

}  // namespace kv
