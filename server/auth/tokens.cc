#include "server/auth/tokens.h"

#include <algorithm>

#include "absl/strings/escaping.h"
#include "proto/internal/command.pb.h"
#include "server/auth/secrets.h"
#include "server/kv/kv_machine.h"
#include "storage/files.h"
#include "storage/status.h"

namespace kv::auth {
namespace {

constexpr size_t kKnownBytesMax = size_t{16} << 20;
constexpr size_t kKnownOverhead = 200;
constexpr absl::Duration kIssuerClockAhead = absl::Minutes(1);
// Kubernetes may withdraw the key that has signed a token.
constexpr absl::Duration kVerifyAgain = absl::Seconds(10);

bool IsJwt(const std::string& token) { return token.find('.') != std::string::npos; }

std::string ClusterClaim(uint64_t cluster_id) { return fmt::format("{:x}", cluster_id); }

struct OwnToken {
  std::string signature;
  std::string body;
};

std::optional<OwnToken> Split(const std::string& token) {
  const std::string bytes = DecodeBase64Url(token).value_or("");
  if (bytes.size() < kSecretBytes) return std::nullopt;
  return OwnToken{bytes.substr(0, kSecretBytes), bytes.substr(kSecretBytes)};
}

}  // namespace

std::optional<std::string> Tokens::MissingKeyCommand() const {
  if (parts_.jwt != nullptr || parts_.machine->users()->signing_cluster_id == parts_.cluster_id) {
    return std::nullopt;
  }
  kvd::internal::SigningKey body;
  body.set_cluster_id(parts_.cluster_id);
  body.set_key(RandomSecret());
  return EncodeCommand(kvd::internal::SIGNING_KEY, body.SerializeAsString(), kUsersVersion);
}

// At least a period more than the TTL, so that a client that soon leaves causes no extension.
absl::Time Tokens::EndAfterUse(absl::Time now) const {
  return absl::UnixEpoch() + absl::Floor(now - absl::UnixEpoch(), period()) + 2 * period() +
         settings_.token_ttl;
}

absl::StatusOr<std::string> Tokens::Issue(const Login& login, absl::Time now) {
  if (parts_.jwt == nullptr) {
    const std::shared_ptr<const Users> users = parts_.machine->users();
    if (users->signing_cluster_id != parts_.cluster_id) {
      return absl::UnavailableError("the cluster has no key for tokens yet; try again");
    }
    std::string body;
    PutU64(body, login.revision);
    PutU64(body, static_cast<uint64_t>(absl::ToUnixMillis(EndAfterUse(now))));
    body += login.user;
    return absl::WebSafeBase64Escape(Hmac(users->signing_key, body) + body);
  }
  const std::pair who(login.user, login.revision);
  {
    const MutexLock lock(mutex_);
    const int64_t second = absl::ToUnixSeconds(now);
    if (std::exchange(signed_second_, second) != second) signed_.clear();
    if (const auto token = signed_.find(who); token != signed_.end()) return token->second;
  }
  ASSIGN_OR_RETURN(const std::string token,
                   parts_.jwt->Sign({login.user, login.revision, now + settings_.jwt->ttl,
                                     ClusterClaim(parts_.cluster_id)}));
  const MutexLock lock(mutex_);
  return signed_[who] = token;
}

Login Tokens::Use(const std::string& token, absl::Time now) {
  {
    const MutexLock lock(mutex_);
    const auto known = known_.find(token);
    if (known != known_.end() && now < known->second.end) return Extend(known->second, now);
  }
  std::optional<Known> verified = IsJwt(token) ? VerifyJwt(token, now) : VerifyOwn(token);
  if (!verified || now >= verified->end) return Login::Invalid();
  const MutexLock lock(mutex_);
  if (!known_.contains(token)) known_bytes_ += 2 * token.size() + kKnownOverhead;
  if (known_bytes_ > kKnownBytesMax) {
    known_.clear();
    known_bytes_ = 0;
  }
  return Extend(known_[token] = *std::move(verified), now);
}

Login Tokens::Extend(Known& known, absl::Time now) {
  if (known.id != 0 && known.end < now + settings_.token_ttl) {
    known.end = EndAfterUse(now);
    unshared_[known.id] = absl::ToUnixMillis(known.end);
  }
  return known.login;
}

std::optional<Tokens::Known> Tokens::VerifyOwn(const std::string& token) const {
  const std::shared_ptr<const Users> users = parts_.machine->users();
  const std::optional<OwnToken> parts = Split(token);
  if (!parts || parts_.jwt != nullptr || users->signing_cluster_id != parts_.cluster_id ||
      !SameSecret(parts->signature, Hmac(users->signing_key, parts->body))) {
    return std::nullopt;
  }
  ByteReader body(parts->body);
  const uint64_t revision = body.U64();
  auto end = static_cast<int64_t>(body.U64());
  const uint64_t id = ByteReader(parts->signature).U64() | 1;
  const std::shared_ptr<const TokenEnds> shared = parts_.machine->token_ends();
  if (const auto later = shared->find(id); later != shared->end())
    end = std::max(end, later->second);
  return Known{{std::string(body.rest()), revision}, absl::FromUnixMillis(end), id};
}

std::optional<Tokens::Known> Tokens::VerifyJwt(const std::string& token, absl::Time now) const {
  const std::optional<Claims> claims = PeekClaims(token);
  if (!claims || claims->not_before > now + kIssuerClockAhead) return std::nullopt;
  if (parts_.service_accounts != nullptr && parts_.service_accounts->Verify(token, *claims)) {
    return Known{{claims->subject, Login::kByServiceAccount},
                 std::min(claims->expires, now + kVerifyAgain)};
  }
  // A restored cluster has the same key, but counts revisions again from those of its backup. A
  // token of the old cluster would outlive a new password.
  if (!claims->cluster.empty() && claims->cluster != ClusterClaim(parts_.cluster_id))
    return std::nullopt;
  if (parts_.jwt != nullptr && claims->revision != 0 && parts_.jwt->Verify(token)) {
    return Known{{claims->username, claims->revision}, claims->expires};
  }
  return std::nullopt;
}

uint64_t Tokens::RevisionOf(const std::string& token) {
  if (IsJwt(token)) return PeekClaims(token).value_or(Claims()).revision;
  return ByteReader(Split(token).value_or(OwnToken()).body).U64();
}

std::optional<std::string> Tokens::ExtensionCommand(absl::Time now) {
  const std::shared_ptr<const TokenEnds> shared = parts_.machine->token_ends();
  const int64_t milliseconds = absl::ToUnixMillis(now);
  const MutexLock lock(mutex_);
  std::erase_if(unshared_, [&](const auto& token) {
    const auto recorded = shared->find(token.first);
    return token.second < milliseconds ||
           (recorded != shared->end() && recorded->second >= token.second);
  });
  if (unshared_.empty()) return std::nullopt;
  return ExtendTokensCommand(unshared_, milliseconds);
}

}  // namespace kv::auth
