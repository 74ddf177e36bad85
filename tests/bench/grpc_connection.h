// A gRPC client connection with low CPU cost: one thread with epoll, nghttp2 and OpenSSL.
//
// An ordinary gRPC client uses several times the CPU of the server. On a small machine that would
// hide the difference between two servers. Only for measurements.
#pragma once

#include <nghttp2/nghttp2.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace kv::bench {

constexpr uint64_t kMillisecond = 1'000'000;
constexpr uint64_t kSecond = 1000 * kMillisecond;

// Nanoseconds of the monotonic clock.
uint64_t Now();

using TlsContext = std::shared_ptr<SSL_CTX>;

// The TLS settings of a client that trusts this CA. Null if the file cannot be read.
TlsContext NewTlsContext(const std::string& ca_file);

class Connection;

// Does the input and output of its connections. It must outlive them.
class Poller {
 public:
  Poller();
  Poller(const Poller&) = delete;
  ~Poller();

  // Sends what is queued, waits for input until the time `deadline` at most, and runs the
  // callbacks. Returns false if a connection was lost.
  bool Poll(uint64_t deadline);

 private:
  friend class Connection;
  const int epoll_;
  std::vector<Connection*> connections_;
};

class Connection {
 public:
  using OnMessage = std::function<void(std::string_view message)>;
  // `status` is gRPC's, or -1 if the stream was reset or the connection was lost.
  using OnEnd = std::function<void(int status, std::string_view response)>;

  // A `token` that is not empty is sent with every request.
  Connection(Poller& poller, std::string endpoint, std::string token = {});
  Connection(const Connection&) = delete;
  ~Connection();

  // Returns an error, or an empty string. `tls` is null for a connection without TLS.
  std::string Open(SSL_CTX* tls = nullptr) { return Connect(tls, 0); }
  // Like Open without TLS, but a connection that fails later becomes lost().
  std::string OpenWithoutWaiting() { return Connect(nullptr, SOCK_NONBLOCK); }

  // Sends one request. `path` is a literal. Without `keep`, `ended` gets an empty response.
  void Call(const char* path, std::string_view request, OnEnd ended, bool keep = true);

  // Opens a stream for messages in both directions. Returns its id, which is valid until `ended`.
  int32_t OpenStream(const char* path, OnMessage received, OnEnd ended);
  void Send(int32_t id, std::string_view message);

  // Ends all calls and streams of a lost connection with status -1.
  void Abort();

  bool lost() const { return lost_; }
  int streams() const { return static_cast<int>(streams_.size()); }

 private:
  friend class Poller;

  struct Stream {
    std::string out = {};  // With gRPC framing, like `in`.
    size_t sent = 0;
    std::string in = {};
    bool keep = true;
    int status = -1;
    OnMessage received = {};  // Empty for a call.
    OnEnd ended;
  };

  std::string Connect(SSL_CTX* tls, int socket_flags);
  int32_t Submit(std::string_view path, Stream stream);
  bool Flush();
  bool AwaitRoom(bool wanted);
  bool Receive();

  // These three return what read(2) and write(2) return, and set errno.
  ssize_t Read(void* bytes, size_t size);
  ssize_t Write(const void* bytes, size_t size);
  ssize_t TlsResult(int result) const;

  static Stream* Find(nghttp2_session* session, int32_t id);
  static ssize_t ReadBody(nghttp2_session*, int32_t, uint8_t* to, size_t room, uint32_t* flags,
                          nghttp2_data_source* source, void*);
  static int OnHeader(nghttp2_session* session, const nghttp2_frame* frame, const uint8_t* name,
                      size_t name_size, const uint8_t* value, size_t value_size, uint8_t, void*);
  static int OnData(nghttp2_session* session, uint8_t, int32_t id, const uint8_t* bytes,
                    size_t size, void*);
  static int OnClose(nghttp2_session*, int32_t id, uint32_t, void* self);

  Poller& poller_;
  const std::string authority_;
  const std::string token_;
  int socket_ = -1;
  SSL* tls_ = nullptr;
  nghttp2_session* session_ = nullptr;
  std::unordered_map<int32_t, Stream> streams_;
  std::string out_;
  size_t out_sent_ = 0;
  bool dirty_ = true;
  bool awaits_room_ = false;  // Whether epoll waits for EPOLLOUT.
  bool lost_ = false;
};

}  // namespace kv::bench
