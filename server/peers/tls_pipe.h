// A Pipe that encrypts the bytes of another one.
#pragma once

#include <memory>
#include <string>

#include "server/peers/transport.h"
#include "server/tls/credentials.h"
#include "server/tls/stream.h"

namespace kv {

class TlsPipe final : public Pipe {
 public:
  // `stream` is established. `credentials` must outlive the last call of Check.
  TlsPipe(std::unique_ptr<Pipe> wire, std::unique_ptr<tls::Stream> stream,
          const tls::Credentials* credentials)
      : wire_(std::move(wire)), stream_(std::move(stream)), credentials_(credentials) {}

  bool Watch(const std::shared_ptr<LoopHandle>& loop, std::function<void()> ready) override {
    return wire_->Watch(loop, std::move(ready));
  }
  void Unwatch() override { wire_->Unwatch(); }
  std::optional<size_t> Read(char* to, size_t room) override;
  std::optional<size_t> Write(std::string_view bytes) override;
  void Shut() override;
  absl::Status Check() override;
  bool has_old_key() const override { return stream_->has_old_key(); }
  size_t bytes() const override {
    return tls::Stream::kBytes + unread_.capacity() + unsent_.capacity();
  }
  RemoteAddress origin() const override { return wire_->origin(); }

 private:
  const std::unique_ptr<Pipe> wire_;
  const std::unique_ptr<tls::Stream> stream_;
  const tls::Credentials* const credentials_;
  bool warned_ = false;   // Of an expired certificate.
  std::string unread_;    // Decrypted.
  bool ended_ = false;    // Nothing follows it.
  std::string unsent_;    // Encrypted.
  size_t encrypted_ = 0;  // Write reports so many bytes as taken once `unsent_` is empty.
};

}  // namespace kv
