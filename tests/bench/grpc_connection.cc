#include "tests/bench/grpc_connection.h"

#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <ctime>
#include <utility>

namespace kv::bench {
namespace {

constexpr int32_t kStreamWindow = 16 << 20;
constexpr int32_t kConnectionWindow = 64 << 20;
constexpr size_t kFrameHead = 5;  // A gRPC message starts with a compression flag and its length.

std::string Frame(std::string_view message) {
  const auto size = static_cast<uint32_t>(message.size());
  std::string frame;
  frame.reserve(message.size() + kFrameHead);
  frame = {'\0', static_cast<char>(size >> 24), static_cast<char>(size >> 16),
           static_cast<char>(size >> 8), static_cast<char>(size)};
  return frame.append(message);
}

// The size of the first gRPC message with its head. If the head is incomplete, the size of a head.
size_t FrameSize(std::string_view bytes) {
  if (bytes.size() < kFrameHead) return kFrameHead;
  size_t size = 0;
  for (size_t i = 1; i < kFrameHead; ++i) size = size << 8 | static_cast<uint8_t>(bytes[i]);
  return kFrameHead + size;
}

// Passes on the complete messages at the front of `bytes`. Returns how many bytes they have.
size_t DeliverFrames(std::string_view bytes, const Connection::OnMessage& received) {
  size_t at = 0;
  while (true) {
    const size_t size = FrameSize(bytes.substr(at));
    if (size > bytes.size() - at) return at;
    received(bytes.substr(at + kFrameHead, size - kFrameHead));
    at += size;
  }
}

nghttp2_nv Header(std::string_view name, std::string_view value) {
  // nghttp2 never writes through these pointers. The flags tell it not to copy the strings.
  return {reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())),
          reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(),
          NGHTTP2_NV_FLAG_NO_COPY_NAME | NGHTTP2_NV_FLAG_NO_COPY_VALUE};
}

}  // namespace

uint64_t Now() {
  timespec now{};
  clock_gettime(CLOCK_MONOTONIC, &now);
  return static_cast<uint64_t>(now.tv_sec) * kSecond + static_cast<uint64_t>(now.tv_nsec);
}

Poller::Poller() : epoll_(epoll_create1(EPOLL_CLOEXEC)) {}
Poller::~Poller() { close(epoll_); }

bool Poller::Poll(uint64_t deadline) {
  for (Connection* connection : connections_) {
    if (connection->dirty_ && !connection->Flush()) connection->lost_ = true;
    if (connection->lost_) return false;
  }
  const uint64_t pause = deadline - std::min(deadline, Now());
  const timespec timeout{.tv_sec = 0, .tv_nsec = static_cast<long>(std::min(pause, kSecond - 1))};
  std::array<epoll_event, 256> events;
  // glibc 2.34 has no function for this call.
  const long ready =
      syscall(SYS_epoll_pwait2, epoll_, events.data(), events.size(), &timeout, nullptr, 0);
  for (int i = 0; i < ready; ++i) {
    auto* connection = static_cast<Connection*>(events[static_cast<size_t>(i)].data.ptr);
    connection->dirty_ = true;  // There may be window updates to send, or data that was blocked.
    if (!connection->Receive()) connection->lost_ = true;
    if (connection->lost_) return false;
  }
  return true;
}

TlsContext NewTlsContext(const std::string& ca_file) {
  std::signal(SIGPIPE, SIG_IGN);  // OpenSSL may write to the socket of a member that was killed.
  constexpr std::array<uint8_t, 3> kHttp2 = {2, 'h', '2'};
  const TlsContext tls(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
  SSL_CTX_set_alpn_protos(tls.get(), kHttp2.data(), kHttp2.size());
  SSL_CTX_set_read_ahead(tls.get(), 1);  // Saves a system call for each record.
  SSL_CTX_set_verify(tls.get(), SSL_VERIFY_PEER, nullptr);
  return SSL_CTX_load_verify_file(tls.get(), ca_file.c_str()) == 1 ? tls : nullptr;
}

Connection::Connection(Poller& poller, std::string endpoint, std::string token)
    : poller_(poller), authority_(std::move(endpoint)), token_(std::move(token)) {}

Connection::~Connection() {
  std::erase(poller_.connections_, this);
  nghttp2_session_del(session_);
  SSL_free(tls_);
  if (socket_ >= 0) close(socket_);
}

std::string Connection::Connect(SSL_CTX* tls, int socket_flags) {
  const size_t colon = authority_.rfind(':');
  if (colon == std::string::npos) return "endpoint '" + authority_ + "' is not host:port";
  addrinfo hints{};
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* found = nullptr;
  if (getaddrinfo(authority_.substr(0, colon).c_str(), authority_.substr(colon + 1).c_str(), &hints,
                  &found) != 0) {
    return "cannot resolve " + authority_;
  }
  socket_ = ::socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC | socket_flags, 0);
  const int error = connect(socket_, found->ai_addr, found->ai_addrlen) == 0 ? 0 : errno;
  freeaddrinfo(found);
  if (error != 0 && error != EINPROGRESS) {
    return "cannot connect to " + authority_ + ": " + std::strerror(error);
  }
  const int one = 1;
  setsockopt(socket_, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
  if (tls != nullptr) {
    tls_ = SSL_new(tls);
    SSL_set_fd(tls_, socket_);
    if (SSL_connect(tls_) != 1) {
      return "TLS handshake with " + authority_ +
             " failed: " + ERR_error_string(ERR_get_error(), nullptr);
    }
  }
  fcntl(socket_, F_SETFL, O_NONBLOCK);

  nghttp2_session_callbacks* callbacks = nullptr;
  nghttp2_session_callbacks_new(&callbacks);
  nghttp2_session_callbacks_set_on_header_callback(callbacks, &Connection::OnHeader);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, &Connection::OnData);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, &Connection::OnClose);
  nghttp2_session_client_new(&session_, callbacks, this);
  nghttp2_session_callbacks_del(callbacks);
  const std::array<nghttp2_settings_entry, 2> settings = {
      {{NGHTTP2_SETTINGS_ENABLE_PUSH, 0},
       {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, static_cast<uint32_t>(kStreamWindow)}}};
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, settings.data(), settings.size());
  nghttp2_session_set_local_window_size(session_, NGHTTP2_FLAG_NONE, 0, kConnectionWindow);
  epoll_event event{.events = EPOLLIN, .data = {.ptr = this}};
  epoll_ctl(poller_.epoll_, EPOLL_CTL_ADD, socket_, &event);
  poller_.connections_.push_back(this);
  // A server closes a connection that stays silent, and opening all others may take long.
  return Flush() ? "" : "cannot write to " + authority_;
}

void Connection::Call(const char* path, std::string_view request, OnEnd ended, bool keep) {
  Submit(path, {.out = Frame(request), .keep = keep, .ended = std::move(ended)});
}

int32_t Connection::OpenStream(const char* path, OnMessage received, OnEnd ended) {
  return Submit(path, {.received = std::move(received), .ended = std::move(ended)});
}

void Connection::Send(int32_t id, std::string_view message) {
  streams_.at(id).out += Frame(message);
  nghttp2_session_resume_data(session_, id);
  dirty_ = true;
}

void Connection::Abort() {
  for (auto& [id, stream] : std::exchange(streams_, {})) stream.ended(-1, {});
}

int32_t Connection::Submit(std::string_view path, Stream stream) {
  const std::array<nghttp2_nv, 7> headers = {Header(":method", "POST"),
                                             Header(":scheme", tls_ == nullptr ? "http" : "https"),
                                             Header(":path", path),
                                             Header(":authority", authority_),
                                             Header("content-type", "application/grpc"),
                                             Header("te", "trailers"),
                                             Header("token", token_)};
  const size_t count = headers.size() - (token_.empty() ? 1 : 0);
  nghttp2_data_provider body{};
  const auto id = static_cast<int32_t>(nghttp2_session_get_next_stream_id(session_));
  body.source.ptr = &streams_.emplace(id, std::move(stream)).first->second;
  body.read_callback = &Connection::ReadBody;
  if (nghttp2_submit_request(session_, nullptr, headers.data(), count, &body, body.source.ptr) <
      0) {
    lost_ = true;
  }
  dirty_ = true;
  return id;
}

bool Connection::AwaitRoom(bool wanted) {
  if (std::exchange(awaits_room_, wanted) == wanted) return true;
  epoll_event event{.events = EPOLLIN | (wanted ? EPOLLOUT : uint32_t{0}), .data = {.ptr = this}};
  return epoll_ctl(poller_.epoll_, EPOLL_CTL_MOD, socket_, &event) == 0;
}

bool Connection::Flush() {
  dirty_ = false;
  while (true) {
    if (out_sent_ == out_.size()) {
      out_.clear();
      out_sent_ = 0;
      const uint8_t* bytes = nullptr;
      ssize_t made = 0;
      while (out_.size() < (1U << 18) && (made = nghttp2_session_mem_send(session_, &bytes)) > 0) {
        out_.append(reinterpret_cast<const char*>(bytes), static_cast<size_t>(made));
      }
      if (made < 0) return false;
      if (out_.empty()) return AwaitRoom(false);
    }
    const ssize_t wrote = Write(out_.data() + out_sent_, out_.size() - out_sent_);
    if (wrote < 0) return errno == EAGAIN && AwaitRoom(true);
    out_sent_ += static_cast<size_t>(wrote);
  }
}

bool Connection::Receive() {
  static thread_local std::array<uint8_t, 1 << 18> buffer;
  while (true) {
    const ssize_t got = Read(buffer.data(), buffer.size());
    if (got < 0) return errno == EAGAIN;
    if (got == 0) return false;
    if (nghttp2_session_mem_recv(session_, buffer.data(), static_cast<size_t>(got)) < 0) {
      return false;
    }
    const bool more =
        tls_ == nullptr ? static_cast<size_t>(got) == buffer.size() : SSL_has_pending(tls_) == 1;
    if (!more) return true;
  }
}

ssize_t Connection::Read(void* bytes, size_t size) {
  if (tls_ == nullptr) return read(socket_, bytes, size);
  return TlsResult(SSL_read(tls_, bytes, static_cast<int>(size)));
}

ssize_t Connection::Write(const void* bytes, size_t size) {
  if (tls_ == nullptr) return send(socket_, bytes, size, MSG_NOSIGNAL);
  return TlsResult(SSL_write(tls_, bytes, static_cast<int>(size)));
}

ssize_t Connection::TlsResult(int result) const {
  if (result > 0) return result;
  const int error = SSL_get_error(tls_, result);
  if (error == SSL_ERROR_SSL || error == SSL_ERROR_SYSCALL) {
    ERR_clear_error();  // Otherwise the other connections of this thread would see the error too.
  }
  errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : EIO;
  return -1;
}

Connection::Stream* Connection::Find(nghttp2_session* session, int32_t id) {
  return static_cast<Stream*>(nghttp2_session_get_stream_user_data(session, id));
}

// NOLINTNEXTLINE(readability-function-size): nghttp2 defines the parameters.
ssize_t Connection::ReadBody(nghttp2_session*, int32_t, uint8_t* to, size_t room, uint32_t* flags,
                             nghttp2_data_source* source, void*) {
  auto* stream = static_cast<Stream*>(source->ptr);
  const size_t part = stream->out.copy(reinterpret_cast<char*>(to), room, stream->sent);
  stream->sent += part;
  if (stream->received) {
    if (part == 0) return NGHTTP2_ERR_DEFERRED;
  } else if (stream->sent == stream->out.size()) {
    *flags |= NGHTTP2_DATA_FLAG_EOF;
  }
  return static_cast<ssize_t>(part);
}

// NOLINTNEXTLINE(readability-function-size): nghttp2 defines the parameters.
int Connection::OnHeader(nghttp2_session* session, const nghttp2_frame* frame, const uint8_t* name,
                         size_t name_size, const uint8_t* value, size_t value_size, uint8_t,
                         void*) {
  constexpr std::string_view kStatus = "grpc-status";
  if (std::string_view(reinterpret_cast<const char*>(name), name_size) != kStatus) return 0;
  if (Stream* stream = Find(session, frame->hd.stream_id)) {
    stream->status =
        std::atoi(std::string(reinterpret_cast<const char*>(value), value_size).c_str());
  }
  return 0;
}

int Connection::OnData(nghttp2_session* session, uint8_t, int32_t id, const uint8_t* bytes,
                       size_t size, void*) {
  Stream* stream = Find(session, id);
  if (stream == nullptr || !stream->keep) return 0;
  const std::string_view chunk(reinterpret_cast<const char*>(bytes), size);
  std::string& in = stream->in;
  if (!stream->received) {
    if (in.empty()) in.reserve(FrameSize(chunk));
    in += chunk;
  } else if (in.empty()) {
    in = chunk.substr(DeliverFrames(chunk, stream->received));
  } else {
    in += chunk;
    in.erase(0, DeliverFrames(in, stream->received));
  }
  return 0;
}

int Connection::OnClose(nghttp2_session*, int32_t id, uint32_t, void* self) {
  if (const auto node = static_cast<Connection*>(self)->streams_.extract(id)) {
    const std::string_view in = node.mapped().in;
    node.mapped().ended(node.mapped().status, in.substr(std::min(in.size(), kFrameHead)));
  }
  return 0;
}

}  // namespace kv::bench
