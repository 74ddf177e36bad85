#include "server/api/auth/secrets.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <unistd.h>

#include <cerrno>
#include <ctime>

#include "absl/strings/escaping.h"
#include "base/check.h"
#include "base/x509/certificates.h"

namespace kv::auth {

std::string RandomSecret() {
  std::string secret(kSecretBytes, '\0');
  KV_CHECK(RAND_priv_bytes(reinterpret_cast<unsigned char*>(secret.data()), kSecretBytes) == 1,
           "OpenSSL failed to generate random bytes");
  return secret;
}

absl::StatusOr<std::string> ReadSecretFile(const std::string& path) {
  const bool missing = access(path.c_str(), F_OK) != 0 && errno == ENOENT;
  const absl::StatusOr<tls::File> file = tls::ReadKeyFile(path);
  if (file.ok()) return file->content;
  return missing ? absl::NotFoundError(file.status().message()) : file.status();
}

absl::Time CoarseNow() {
  timespec now{};
  clock_gettime(CLOCK_REALTIME_COARSE, &now);
  return absl::TimeFromTimespec(now);
}

bool ConstantTimeEquals(std::string_view a, std::string_view b) {
  return a.size() == b.size() && CRYPTO_memcmp(a.data(), b.data(), a.size()) == 0;
}

std::optional<std::string> DecodeBase64Url(const std::string& text) {
  std::string bytes;
  if (!absl::WebSafeBase64Unescape(text, &bytes) || absl::WebSafeBase64Escape(bytes) != text) {
    return std::nullopt;
  }
  return bytes;
}

}  // namespace kv::auth
