#include "server/replica/peers/tcp_transport.h"

#include <ares.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <spdlog/spdlog.h>
#include <sys/socket.h>

#include <atomic>
#include <cerrno>
#include <cstring>
#include <map>
#include <utility>

#include "absl/time/clock.h"
#include "base/check.h"
#include "base/descriptor.h"
#include "base/runtime/event_loop.h"
#include "base/status.h"
#include "server/net/http/listen_url.h"
#include "server/net/http/socket.h"

namespace kv {
namespace {

constexpr absl::Duration kLookupTickInterval = absl::Milliseconds(100);
constexpr int kLookupTimeoutMs = 1000;  // After this time, the next name server is asked.
constexpr int kLookupTries = 3;  // Tries per name server. The timeout doubles with each round.
constexpr absl::Duration kIpv4LookupDelay = absl::Milliseconds(500);
constexpr int kLookupReads = 16;      // Reads per socket event; enough for a long DNS response.
constexpr int kEmptyReadsMax = 1000;  // Limits consecutive TLS reads that yield no plaintext.
// TCP_NOTSENT_LOWAT: how much unsent data the kernel may buffer. It is small, because a heartbeat
// has to wait behind that data.
constexpr int kKernelUnsentBytesMax = 128 << 10;
// TCP_USER_TIMEOUT: the kernel closes a connection whose data stays unacknowledged this long.
constexpr int kUnacknowledgedMs = 10'000;

absl::Status NoKeys() {
  return absl::UnavailableError(
      "https:// requires --peer-secret-file, or --peer-cert-file and --peer-key-file");
}

class TcpPipe final : public Pipe {
 public:
  TcpPipe(tls::Established connection, const tls::Credentials* credentials)
      : socket_(std::move(connection)), credentials_(credentials) {
    socket_.SetOption(IPPROTO_TCP, TCP_NOTSENT_LOWAT, kKernelUnsentBytesMax);
    socket_.SetOption(IPPROTO_TCP, TCP_USER_TIMEOUT, kUnacknowledgedMs);
  }

  bool Watch(const std::shared_ptr<LoopHandle>& loop, std::function<void()> on_event) override {
    return loop->With([&](Loop& open) {
      watch_.reset();
      watch_ = AsEventLoop(open).Watch(socket_.fd(), EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET,
                                       [this, on_event = std::move(on_event)](uint32_t events) {
                                         if ((events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0)
                                           closing_ = true;
                                         drained_ = false;
                                         on_event();
                                       });
    });
  }
  void Unwatch() override { watch_.reset(); }

  std::optional<size_t> Read(char* to, size_t room) override {
    // Plaintext is read directly into `to`. TLS input is decrypted into `unread_`, which may take
    // several reads.
    for (int reads = 0; unread_.empty(); ++reads) {
      if (ended_ || reads == kEmptyReadsMax) return std::nullopt;
      if (drained_ && !closing_) return 0;
      const api::Socket::Input input = socket_.Read({to, room}, unread_);
      if (input.received < room) drained_ = true;
      ended_ = input.ended;
      if (!ended_ && (input.received == 0 || socket_.tls() == nullptr)) return input.received;
    }
    const size_t size = unread_.copy(to, room);
    unread_.erase(0, size);
    return size;
  }
  // Reports 0 bytes written until the kernel has taken all of `bytes`. The caller keeps retrying
  // the same bytes meanwhile, so the socket never buffers more than one write.
  std::optional<size_t> Write(std::string_view bytes) override {
    if (socket_.unsent_bytes() == 0) {
      write_size_ = bytes.size();
      if (!socket_.Write(bytes)) return std::nullopt;
    } else if (!socket_.Flush()) {
      return std::nullopt;
    }
    return socket_.unsent_bytes() == 0 ? write_size_ : 0;
  }
  void Shut() override { socket_.Shut(); }

  absl::Status Check() override {
    tls::Stream* const stream = socket_.tls();
    if (stream == nullptr) {
      if (credentials_ == nullptr || !credentials_->tls_required()) return absl::OkStatus();
      return absl::UnauthenticatedError(
          "the peer is not using TLS, which this member now requires");
    }
    // Warn about an expired certificate now, or the operator would only find out at the next
    // restart.
    if (absl::Now() > stream->expiry() && !warned_) {
      warned_ = true;
      spdlog::warn(
          "certificate expired for peer {} (common name {:?}) or its CA; the existing connection "
          "stays open, but new ones will fail unless the certificate has been replaced",
          origin().text, stream->common_name());
    }
    return stream->Recheck(credentials_->context());
  }
  bool has_old_key() const override { return socket_.tls() && socket_.tls()->has_old_key(); }
  size_t bytes() const override { return socket_.bytes() + unread_.capacity(); }
  RemoteAddress origin() const override { return RemoteAddressOf(socket_.fd()); }

 private:
  api::Socket socket_;
  const tls::Credentials* const credentials_;  // May be null.
  std::string unread_;                         // Decrypted input that Read has not returned yet.
  bool ended_ = false;                         // The socket has no more input after `unread_`.
  // A short read empties the socket, and more input causes another event, so reading again would
  // waste a system call. Only the end of the input may have been part of the same event.
  std::atomic<bool> drained_ = false;
  std::atomic<bool> closing_ = false;
  size_t write_size_ = 0;        // The size of the write in progress.
  bool warned_ = false;          // The expiry of the certificate was logged.
  std::shared_ptr<void> watch_;  // It must be destroyed before the socket.
};

// Opens one TCP connection: resolves the host and tries its addresses in turn, each with an equal
// share of the timeout. The DNS lookup doesn't count against the timeout, or slow DNS would make
// every attempt fail. Runs on one loop, and is kept alive by its own timers.
class Attempt final : public std::enable_shared_from_this<Attempt> {
 public:
  using Connected = absl::AnyInvocable<void(absl::StatusOr<Descriptor>) &&>;

  Attempt(EventLoop* loop, Url url, absl::Duration timeout, Connected dialed)
      : loop_(loop), url_(std::move(url)), timeout_(timeout), dialed_(std::move(dialed)) {}
  ~Attempt() { EndLookup(); }

  void Begin() {
    if (!url_.is_unix()) {
      if (AddNumericAddress()) return Connect();
      return LookUp();
    }
    error_ = ENAMETOOLONG;  // Connect reports this if the path is too long for a sockaddr_un.
    if (const std::optional<sockaddr_un> path = api::UnixAddress(url_)) {
      addresses_.emplace_back(reinterpret_cast<const char*>(&*path), sizeof *path);
    }
    Connect();
  }

 private:
  // Adds the host to `addresses_` if it is an IP address; otherwise returns false. This bypasses
  // c-ares 1.18, which would query DNS even for an IPv4 address, and fail if DNS is down.
  bool AddNumericAddress() {
    addrinfo hints{};
    hints.ai_flags = AI_NUMERICHOST;
    addrinfo* found = nullptr;
    if (getaddrinfo(url_.host.c_str(), nullptr, &hints, &found) != 0) return false;
    AddAddress(found->ai_addr, found->ai_addrlen);
    freeaddrinfo(found);
    return true;
  }

  void AddAddress(sockaddr* address, socklen_t size) {
    api::SetPort(address, url_.port);
    addresses_.emplace_back(reinterpret_cast<const char*>(address), size);
  }

  void LookUp() {
    ares_options options{};
    options.timeout = kLookupTimeoutMs;
    options.tries = kLookupTries;
    options.sock_state_cb_data = this;
    options.sock_state_cb = [](void* self, ares_socket_t socket, int reads, int writes) {
      static_cast<Attempt*>(self)->OnLookupSocket(socket, reads != 0 || writes != 0);
    };
    constexpr int kGiven = ARES_OPT_TIMEOUTMS | ARES_OPT_TRIES | ARES_OPT_SOCK_STATE_CB;
    if (ares_init_options(&channel_, &options, kGiven) != ARES_SUCCESS) {
      channel_ = nullptr;
      return End(absl::UnavailableError("cannot start a DNS lookup: out of memory"));
    }
    Query(AF_UNSPEC);
    // If the lookup is slow, start an IPv4-only one as well. Some name servers never answer IPv6
    // queries, and c-ares would keep waiting for them.
    loop_->PostAfter(kIpv4LookupDelay, [self = shared_from_this()] {
      if (self->lookups_ > 0) self->Query(AF_INET);
    });
    TickLookup();
  }

  void Query(int family) {
    ++lookups_;
    ares_addrinfo_hints hints{};
    hints.ai_family = family;
    hints.ai_socktype = SOCK_STREAM;
    ares_getaddrinfo(
        channel_, url_.host.c_str(), nullptr, &hints,
        [](void* self, int status, int, ares_addrinfo* found) {
          static_cast<Attempt*>(self)->OnLookedUp(status, found);
        },
        this);
  }

  void OnLookupSocket(ares_socket_t socket, bool used) {
    if (!used) {
      lookup_sockets_.erase(socket);
    } else if (!lookup_sockets_.contains(socket)) {
      lookup_sockets_[socket] = loop_->Watch(socket, [this, socket] { ReadLookup(socket); });
    }
  }

  // Reads repeatedly, because c-ares reads only once per call and Watch is edge-triggered.
  void ReadLookup(ares_socket_t socket) {
    for (int reads = 0; reads < kLookupReads; ++reads) {
      if (channel_ == nullptr || !lookup_sockets_.contains(socket)) return;
      ares_process_fd(channel_, socket, socket);
    }
  }

  // Calls c-ares periodically, so that it can time out queries.
  void TickLookup() {
    loop_->PostAfter(kLookupTickInterval, [self = shared_from_this()] {
      if (self->channel_ == nullptr) return;
      ares_process_fd(self->channel_, ARES_SOCKET_BAD, ARES_SOCKET_BAD);
      self->TickLookup();
    });
  }

  void OnLookedUp(int status, ares_addrinfo* found) {
    const std::unique_ptr<ares_addrinfo, decltype(&ares_freeaddrinfo)> owner(found,
                                                                             ares_freeaddrinfo);
    if (channel_ == nullptr) return;  // EndLookup is destroying the channel.
    if (lookups_ == 0) return;        // The other lookup has found addresses.
    // Use the first lookup that succeeds, and fail only when all of them have failed.
    lookups_ = status == ARES_SUCCESS ? 0 : lookups_ - 1;
    if (lookups_ > 0) return;
    const ares_addrinfo_node* const first = found == nullptr ? nullptr : found->nodes;
    for (const ares_addrinfo_node* node = first; node != nullptr; node = node->ai_next) {
      AddAddress(node->ai_addr, node->ai_addrlen);
    }
    // Continue in a new task, because the c-ares channel must not be destroyed in its own callback.
    loop_->Post([self = shared_from_this(), status] {
      self->EndLookup();
      if (!self->addresses_.empty()) return self->Connect();
      self->End(Unavailable("DNS lookup failed: {}", ares_strerror(status)));
    });
  }

  void EndLookup() {
    if (ares_channel channel = std::exchange(channel_, nullptr)) ares_destroy(channel);
    lookup_sockets_.clear();
  }

  // Connects to the next address.
  void Connect() {
    if (dialed_ == nullptr) return;
    watch_.reset();
    socket_ = Descriptor(-1);
    if (next_address_ == addresses_.size()) {
      return End(error_ == ECONNREFUSED ? ConnectionRefused()
                                        : absl::UnavailableError(std::strerror(error_)));
    }
    const size_t number = next_address_++;
    const auto* address = reinterpret_cast<const sockaddr*>(addresses_[number].data());
    const auto size = static_cast<socklen_t>(addresses_[number].size());
    socket_ = Descriptor(socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (connect(socket_.get(), address, size) != 0 && errno != EINPROGRESS) {
      error_ = errno;
      return Connect();
    }
    watch_ = loop_->Watch(socket_.get(), [this] { OnSocket(); });
    loop_->PostAfter(timeout_ / static_cast<double>(addresses_.size()),
                     [self = shared_from_this(), number] {
                       self->error_ = ETIMEDOUT;
                       // Move on only if this address is still the one being tried.
                       if (self->next_address_ == number + 1) self->Connect();
                     });
  }

  void OnSocket() {
    socklen_t size = sizeof error_;
    getsockopt(socket_.get(), SOL_SOCKET, SO_ERROR, &error_, &size);
    if (error_ != 0) return Connect();
    sockaddr_storage peer{};
    socklen_t peer_size = sizeof peer;
    // getpeername fails while the connection is still being established.
    if (getpeername(socket_.get(), reinterpret_cast<sockaddr*>(&peer), &peer_size) != 0) return;
    watch_.reset();
    End(std::exchange(socket_, Descriptor(-1)));
  }

  void End(absl::StatusOr<Descriptor> result) {
    if (dialed_ == nullptr) return;
    EndLookup();
    watch_.reset();
    socket_ = Descriptor(-1);
    std::exchange(dialed_, nullptr)(std::move(result));
  }

  EventLoop* const loop_;
  const Url url_;
  const absl::Duration timeout_;
  Connected dialed_;  // Null once called.

  ares_channel channel_ = nullptr;  // Null except during the lookup.
  int lookups_ = 0;                 // The number of lookups in flight.
  std::map<ares_socket_t, std::shared_ptr<void>> lookup_sockets_;

  std::vector<std::string> addresses_;  // Each has the bytes of a sockaddr.
  size_t next_address_ = 0;
  int error_ = 0;  // The errno of the last address that was tried.
  Descriptor socket_{-1};
  std::shared_ptr<void> watch_;
};

}  // namespace

// The state of one Dial call. After a failed TLS handshake, it may reconnect to try the next
// pre-shared key, or plaintext.
struct TcpTransport::Dialing {
  EventLoop* loop;
  Url url;
  absl::Duration timeout;  // Applies to each connection attempt and each handshake.
  Dialed dialed;
  bool tls = false;  // Whether the next connection uses TLS.
  size_t key = 0;    // The index of the key that the next connection offers.
};

TcpTransport::TcpTransport(Runtime* runtime, const tls::Credentials* credentials)
    : credentials_(credentials) {
  if (credentials == nullptr) return;
  handshaker_ = std::make_unique<tls::Handshaker>(runtime, credentials, tls::Handshaker::Options());
}

bool TcpTransport::UsesTls(const Url& url) const {
  if (url.has_tls()) return true;
  return credentials_ != nullptr && (credentials_->has_secret() || credentials_->tls_required());
}

std::unique_ptr<Pipe> TcpTransport::MakePipe(tls::Established connection) const {
  return std::make_unique<TcpPipe>(std::move(connection), credentials_);
}

void TcpTransport::Dial(const std::string& target, absl::Duration timeout, Loop& loop,
                        Dialed dialed) {
  const absl::StatusOr<Url> url = ParseUrlOrSocket(target, /*port_min=*/0);
  KV_CHECK(url.ok(), "not host:port: " + target);
  auto dialing = std::make_shared<Dialing>(Dialing{.loop = &AsEventLoop(loop),
                                                   .url = *url,
                                                   .timeout = timeout,
                                                   .dialed = std::move(dialed),
                                                   .tls = UsesTls(*url)});
  loop.Post([this, dialing] { Connect(dialing); });
}

void TcpTransport::Connect(const std::shared_ptr<Dialing>& dialing) {
  if (dialing->tls && credentials_ == nullptr) return std::move(dialing->dialed)(NoKeys());
  if (dialing->tls && credentials_->context() == nullptr) {
    return std::move(dialing->dialed)(
        absl::UnavailableError("this process does not have the peer secret yet"));
  }
  const auto connected = [this, dialing](absl::StatusOr<Descriptor> socket) {
    if (!socket.ok()) return std::move(dialing->dialed)(socket.status());
    if (!dialing->tls) return std::move(dialing->dialed)(MakePipe({*std::move(socket)}));
    handshaker_->Connect(
        *std::move(socket), dialing->url.TlsName(), dialing->key, dialing->timeout,
        [this, dialing](absl::StatusOr<tls::Established> connection) {
          dialing->loop->Post([this, dialing, connection = std::move(connection)]() mutable {
            OnHandshake(dialing, std::move(connection));
          });
        });
  };
  std::make_shared<Attempt>(dialing->loop, dialing->url, dialing->timeout, connected)->Begin();
}

void TcpTransport::OnHandshake(const std::shared_ptr<Dialing>& dialing,
                               absl::StatusOr<tls::Established> connection) {
  if (connection.ok()) return std::move(dialing->dialed)(MakePipe(*std::move(connection)));
  ++dialing->key;  // Try the next key, or plaintext after the last one.
  dialing->tls = dialing->key < credentials_->context()->keys().size();
  const bool plaintext_ok = !dialing->url.has_tls() && !credentials_->tls_required();
  if ((dialing->tls || plaintext_ok) && !absl::IsDeadlineExceeded(connection.status())) {
    return Connect(dialing);
  }
  const bool closed = absl::IsUnavailable(connection.status());
  std::move(dialing->dialed)(Unavailable("TLS handshake failed: {}{}", Message(connection.status()),
                                         closed ? "; check that the peer also uses TLS" : ""));
}

absl::StatusOr<int> TcpTransport::Listen(const std::string& text, Loop& loop, Accept accept) {
  ASSIGN_OR_RETURN(const Url url, ParseUrlOrSocket(text, /*port_min=*/0));
  if (UsesTls(url) && credentials_ == nullptr) return NoKeys();
  const auto on_socket = [this, url, &loop, accept](absl::StatusOr<Descriptor> socket) {
    if (!socket.ok()) return;
    if (!UsesTls(url)) return accept(MakePipe({*std::move(socket)}));
    handshaker_->Accept(*std::move(socket), /*plaintext_ok=*/!url.has_tls(),
                        [this, &loop, accept](absl::StatusOr<tls::Established> connection) {
                          if (!connection.ok()) return;
                          loop.Post([accept, pipe = MakePipe(*std::move(connection))]() mutable {
                            accept(std::move(pipe));
                          });
                        });
  };
  ASSIGN_OR_RETURN(api::Listeners listeners, api::OpenListeners(url));
  for (Descriptor& socket : listeners.sockets) {
    listeners_.push_back(api::AcceptOn(AsEventLoop(loop), std::move(socket), on_socket));
  }
  return listeners.port;
}

void TcpTransport::StopListening() {
  listeners_.clear();
  handshaker_.reset();
}

}  // namespace kv
