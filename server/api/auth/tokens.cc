#include "server/api/auth/tokens.h"

#include <algorithm>
#include <numeric>
#include <utility>

#include "absl/strings/escaping.h"
#include "base/sha256.h"
#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "server/kv/kv_store.h"
#include "storage/disk/files.h"

namespace kv::auth {
namespace {

constexpr size_t kTokenCacheBytesMax = size_t{16} << 20;
constexpr size_t kTokenCacheEntryOverhead = 200;
constexpr size_t kNonceBytes = 16;
constexpr absl::Duration kKeyLifetime = absl::Hours(1);
constexpr absl::Duration kIssuerClockSkewMax = absl::Minutes(1);
// How long a verified ServiceAccount token is cached. The time is short, because Kubernetes may
// withdraw the signing key.
constexpr absl::Duration kServiceAccountCacheTime = absl::Seconds(10);

bool IsJwt(const std::string& token) { return token.find('.') != std::string::npos; }

std::string ClusterClaim(uint64_t cluster_id) { return fmt::format("{:x}", cluster_id); }

struct OwnToken {
  std::string signature;
  std::string body;  // The bytes after the signature, which the signature covers.
  absl::Time initial_expiry;
  Principal principal;
};

std::optional<OwnToken> ParseOwnToken(const std::string& token) {
  const std::string bytes = DecodeBase64Url(token).value_or("");
  ByteReader in(bytes);
  OwnToken parts;
  parts.signature = in.Take(kSecretBytes);
  parts.body = in.rest();
  parts.principal.revision = in.U64();
  parts.initial_expiry = absl::FromUnixMillis(static_cast<int64_t>(in.U64()));
  in.Take(kNonceBytes);
  parts.principal.user = in.rest();
  if (!in.ok()) return std::nullopt;
  return parts;
}

// Computes the signature of a token for the user `name`. Returns nullopt if the cluster has no
// signing key, or if the user is unknown or has no password.
std::optional<std::string> Signature(const Users& users, uint64_t cluster_id,
                                     const std::string& name, const std::string& body) {
  const User* user = users.Find(name);
  if (users.signing_key.cluster_id != cluster_id || user == nullptr ||
      user->password_hash.empty()) {
    return std::nullopt;
  }
  std::string bytes;
  PutBytes(bytes, user->password_hash);
  return Hmac(users.signing_key.secret, bytes + body);
}

// Returns the sum of the removed members' IDs, which changes with each removal. Counting them would
// not work, because the list has a maximum length.
uint64_t SumOfRemoved(const raft::Members& members) {
  return std::accumulate(members.removed.begin(), members.removed.end(), uint64_t{0});
}

}  // namespace

absl::Time TokenProvider::Now() const {
  const std::optional<absl::Time> time = parts_.cluster_time();
  return time ? *time : parts_.sources.now();
}

std::optional<std::string> TokenProvider::KeyCommand(absl::Time now) const {
  const std::shared_ptr<const Users> users = parts_.store->users();
  const raft::Members members = parts_.store->members();
  // Only a current member may create a key, because a leader that has removed itself must not know
  // the new key.
  if (parts_.jwt != nullptr || !users->enabled || !members.IsMember(parts_.member_id)) {
    return std::nullopt;
  }
  const SigningKey& key = users->signing_key;
  // Keep the key if it is still valid. AbsDuration makes a key expire even if a wrong clock gave it
  // a creation time in the future.
  if (key.cluster_id == parts_.cluster_id && key.removed_members == SumOfRemoved(members) &&
      absl::AbsDuration(now - absl::FromUnixMillis(key.created)) < kKeyLifetime) {
    return std::nullopt;
  }
  kvd::internal::SigningKey body;
  body.set_cluster_id(parts_.cluster_id);
  body.set_key(parts_.sources.secret());
  body.set_created(absl::ToUnixMillis(now));
  body.set_removed_members(SumOfRemoved(members));
  return EncodeCommand(kvd::internal::SIGNING_KEY, body.SerializeAsString());
}

TokenId TokenProvider::IdOf(const std::string& token) const {
  const std::string hash = Hmac(ClusterClaim(parts_.cluster_id), token);
  ByteReader in(hash);
  return {in.U64(), in.U64()};
}

// Returns the expiry of a token that is used at `now`: the TTL plus a margin of 5% to 10%, rounded
// to a multiple of period(). Thanks to the margin, a token that is used only briefly never needs to
// be extended.
absl::Time TokenProvider::ExpiryAfterUse(absl::Time now) const {
  return absl::UnixEpoch() + absl::Floor(now - absl::UnixEpoch(), period()) + 2 * period() +
         settings_.token_ttl;
}

std::string TokenProvider::IssueOwn(const Principal& principal, absl::Time now) {
  const int64_t end = absl::ToUnixMillis(ExpiryAfterUse(now));
  std::string body;
  PutU64(body, principal.revision);
  PutU64(body, static_cast<uint64_t>(end));
  body += Hmac(nonce_key_, body + principal.user).substr(0, kNonceBytes) + principal.user;
  // Without a signing key the signature is all zeros. Members then accept the token only once its
  // hash has been recorded in the replicated state.
  const std::string signature =
      Signature(*parts_.store->users(), parts_.cluster_id, principal.user, body)
          .value_or(std::string(kSecretBytes, '\0'));
  std::string token = absl::WebSafeBase64Escape(signature + body);
  const TokenId id = IdOf(token);
  const MutexLock lock(mutex_);
  if (unreplicated_.size() < kRecordedTokensMax) unreplicated_.try_emplace(id, end);
  return token;
}

bool TokenProvider::NeedsRecord(const std::string& token) const {
  return parts_.jwt == nullptr && !parts_.store->token_expiries()->contains(IdOf(token));
}

absl::StatusOr<std::string> TokenProvider::Issue(const Principal& principal, absl::Time now) {
  if (parts_.jwt == nullptr) return IssueOwn(principal, now);
  const std::pair cache_key(principal.user, principal.revision);
  {
    const MutexLock lock(mutex_);
    const int64_t second = absl::ToUnixSeconds(now);
    if (recent_jwts_second_ != second) {
      recent_jwts_second_ = second;
      recent_jwts_.clear();
    }
    if (const auto token = recent_jwts_.find(cache_key); token != recent_jwts_.end())
      return token->second;
  }
  ASSIGN_OR_RETURN(std::string token,
                   parts_.jwt->Sign({principal.user, principal.revision, now + settings_.jwt->ttl,
                                     ClusterClaim(parts_.cluster_id)}));
  const MutexLock lock(mutex_);
  recent_jwts_[cache_key] = token;
  return token;
}

absl::StatusOr<Principal> TokenProvider::Use(const std::string& token, absl::Time now) {
  {
    const MutexLock lock(mutex_);
    const auto cached = cache_.find(token);
    if (cached != cache_.end() && now < cached->second.end) return Extend(cached->second, now);
  }
  std::optional<VerifiedToken> verified;
  if (IsJwt(token)) {
    ASSIGN_OR_RETURN(verified, VerifyJwt(token, now));
  } else {
    verified = FindRecorded(token);
  }
  // The token is neither a valid JWT nor recorded and unexpired, but may have a valid signature.
  if (!verified || now >= verified->end) return VerifySignature(token, now);
  const MutexLock lock(mutex_);
  if (!cache_.contains(token)) cache_bytes_ += 2 * token.size() + kTokenCacheEntryOverhead;
  if (cache_bytes_ > kTokenCacheBytesMax) {
    cache_.clear();
    cache_bytes_ = 0;
  }
  VerifiedToken& cached = cache_[token];
  cached = *std::move(verified);
  return Extend(cached, now);
}

// Returns the token's principal. If a recorded token has less than a TTL left, also extends it and
// queues the new expiry for replication.
Principal TokenProvider::Extend(VerifiedToken& cached, absl::Time now) {
  if (cached.id && cached.end < now + settings_.token_ttl) {
    cached.end = ExpiryAfterUse(now);
    unreplicated_[*cached.id] = absl::ToUnixMillis(cached.end);
  }
  return cached.principal;
}

// Looks up the recorded expiry of one of kvd's own tokens. A token without a record is returned as
// already expired.
std::optional<TokenProvider::VerifiedToken> TokenProvider::FindRecorded(const std::string& token) {
  std::optional<OwnToken> parts = ParseOwnToken(token);
  if (!parts || parts_.jwt != nullptr) return std::nullopt;
  const TokenId id = IdOf(token);
  const auto expiry_in = [&id](const TokenExpiries& ends) {
    const auto found = ends.find(id);
    return found == ends.end() ? absl::InfinitePast() : absl::FromUnixMillis(found->second);
  };
  absl::Time end;
  // Read `unreplicated_` before the store. In the other order, a token that moves to the store
  // between the two reads would be missed.
  {
    const MutexLock lock(mutex_);
    end = expiry_in(unreplicated_);
  }
  return VerifiedToken{std::move(parts->principal),
                       std::max(end, expiry_in(*parts_.store->token_expiries())), id};
}

// Accepts a token by its signature alone. Not cached, because the signing key may be replaced.
Principal TokenProvider::VerifySignature(const std::string& token, absl::Time now) const {
  std::optional<OwnToken> parts = ParseOwnToken(token);
  if (!parts || parts_.jwt != nullptr || now >= parts->initial_expiry) return Principal::Invalid();
  const std::shared_ptr<const Users> users = parts_.store->users();
  const std::optional<std::string> signature =
      Signature(*users, parts_.cluster_id, parts->principal.user, parts->body);
  // Reject a token with a future auth revision, because it would survive the next password change.
  // Also reject the token if a member was removed after the signing key was created, because that
  // member knows the key.
  if (!signature || !ConstantTimeEquals(parts->signature, *signature) ||
      parts->principal.revision > users->revision ||
      users->signing_key.removed_members != SumOfRemoved(parts_.store->members())) {
    return Principal::Invalid();
  }
  return {std::move(parts->principal.user), parts->principal.revision, /*expires_with_token=*/true};
}

absl::StatusOr<std::optional<TokenProvider::VerifiedToken>> TokenProvider::VerifyJwt(
    const std::string& token, absl::Time now) const {
  const std::optional<Claims> claims = PeekClaims(token);
  if (!claims || now >= claims->expires || claims->not_before > now + kIssuerClockSkewMax) {
    return std::nullopt;
  }
  // Reject JWTs from another cluster. A restored cluster has the same key but an older auth
  // revision, so a token from the original cluster would survive a password change.
  const bool for_this_cluster =
      claims->cluster.empty() || claims->cluster == ClusterClaim(parts_.cluster_id);
  if (for_this_cluster && parts_.jwt != nullptr && claims->revision != 0 &&
      parts_.jwt->Verify(token)) {
    return VerifiedToken{{claims->username, claims->revision, /*expires_with_token=*/true},
                         claims->expires};
  }
  if (parts_.service_accounts == nullptr) return std::nullopt;
  ASSIGN_OR_RETURN(const bool valid, parts_.service_accounts->Verify(token, *claims));
  if (!valid) return std::nullopt;
  return VerifiedToken{{claims->subject, Principal::kByServiceAccount, /*expires_with_token=*/true},
                       std::min(claims->expires, now + kServiceAccountCacheTime)};
}

uint64_t TokenProvider::RevisionOf(const std::string& token) {
  if (IsJwt(token)) return PeekClaims(token).value_or(Claims()).revision;
  return ParseOwnToken(token).value_or(OwnToken()).principal.revision;
}

std::string TokenProvider::UserOf(const std::string& token) {
  return ParseOwnToken(token).value_or(OwnToken()).principal.user;
}

std::optional<std::string> TokenProvider::RecordCommand(absl::Time now) {
  const std::shared_ptr<const TokenExpiries> replicated = parts_.store->token_expiries();
  const int64_t now_millis = absl::ToUnixMillis(now);
  const MutexLock lock(mutex_);
  std::erase_if(unreplicated_, [&](const auto& token) {
    const auto recorded = replicated->find(token.first);
    return token.second < now_millis ||
           (recorded != replicated->end() && recorded->second >= token.second);
  });
  if (unreplicated_.empty()) return std::nullopt;
  return ExtendTokensCommand(unreplicated_, now_millis);
}

}  // namespace kv::auth
