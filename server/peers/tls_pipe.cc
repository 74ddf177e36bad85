#include "server/peers/tls_pipe.h"

#include <spdlog/spdlog.h>

#include <utility>

#include "absl/time/clock.h"

namespace kv {

std::optional<size_t> TlsPipe::Read(char* to, size_t room) {
  // Bounds the work for records without content.
  constexpr int kReadsMax = 1000;
  for (int reads = 0; unread_.empty(); ++reads) {
    if (ended_ || reads == kReadsMax) return std::nullopt;
    const std::optional<size_t> got = wire_->Read(to, room);
    if (!got || *got == 0) return got;
    ended_ = !stream_->Decrypt({to, *got}, unread_);
  }
  const size_t size = unread_.copy(to, room);
  unread_.erase(0, size);
  return size;
}

std::optional<size_t> TlsPipe::Write(std::string_view bytes) {
  if (unsent_.empty()) {
    if (!stream_->Encrypt(bytes)) return std::nullopt;
    unsent_ = stream_->TakeOutput();
    encrypted_ = bytes.size();
  }
  while (!unsent_.empty()) {
    const std::optional<size_t> taken = wire_->Write(unsent_);
    if (!taken || *taken == 0) return taken;
    unsent_.erase(0, *taken);
  }
  return encrypted_;
}

// The certificates of members tend to expire together. If that ended their connections, the cluster
// would lose its quorum.
absl::Status TlsPipe::Check() {
  if (absl::Now() > stream_->expiry() && !std::exchange(warned_, true)) {
    spdlog::warn(
        "certificate expired: that of peer {} (common name {:?}) or of its CA; the open "
        "connection stays, but new ones fail unless the certificate has been replaced",
        origin().text, stream_->common_name());
  }
  return stream_->Recheck(credentials_->context(), /*now=*/std::nullopt);
}

void TlsPipe::Shut() {
  stream_->Close();
  if (unsent_.empty()) wire_->Write(stream_->TakeOutput());
  wire_->Shut();
}

}  // namespace kv
