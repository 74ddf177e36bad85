// An HTTP/1.1 server on loopback for tests. It serves one connection at a time, and one request on
// each.
#pragma once

#include <arpa/inet.h>
#include <fmt/format.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <functional>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

#include "base/check.h"

namespace kv::test {

class FakeHttpServer {
 public:
  struct Exchange {
    std::string head;  // The request line and the headers.
    std::string body;
    BIO* connection = nullptr;

    std::string Header(const std::string& name) const {
      const size_t at = head.find("\r\n" + name + ": ");
      if (at == std::string::npos) return "";
      const size_t value = at + name.size() + 4;
      return head.substr(value, head.find('\r', value) - value);
    }
    // These return false if the client has closed the connection.
    bool Write(std::string_view bytes) const {
      return BIO_write(connection, bytes.data(), static_cast<int>(bytes.size())) > 0;
    }
    bool Read(std::string& bytes) const {
      std::array<char, 1> byte{};
      if (BIO_read(connection, byte.data(), 1) != 1) return false;
      bytes += byte[0];
      return true;
    }
    void Respond(int code, std::string_view content, std::string_view headers = "") const {
      Write(fmt::format("HTTP/1.1 {} X\r\n{}Content-Length: {}\r\n\r\n{}", code, headers,
                        content.size(), content));
    }
  };
  using Handler = std::function<void(Exchange&)>;

  // Uses TLS if a certificate is given. The handler runs on the server's thread.
  explicit FakeHttpServer(Handler handler, const std::string& certificate = "",
                          const std::string& key = "")
      : handler_(std::move(handler)) {
    std::signal(SIGPIPE, SIG_IGN);
    if (!certificate.empty()) {
      tls_ = SSL_CTX_new(TLS_server_method());
      KV_CHECK(SSL_CTX_use_certificate_chain_file(tls_, certificate.c_str()) == 1);
      KV_CHECK(SSL_CTX_use_PrivateKey_file(tls_, key.c_str(), SSL_FILETYPE_PEM) == 1);
    }
    sockaddr_in at{};
    at.sin_family = AF_INET;
    at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t size = sizeof at;
    auto* const address = reinterpret_cast<sockaddr*>(&at);
    KV_CHECK(bind(listener_, address, size) == 0 && listen(listener_, 8) == 0 &&
             getsockname(listener_, address, &size) == 0);
    url_ = fmt::format("{}://127.0.0.1:{}", tls_ == nullptr ? "http" : "https", ntohs(at.sin_port));
    thread_ = std::thread([this] {
      for (int fd = 0; (fd = accept(listener_, nullptr, nullptr)) >= 0;) Serve(fd);
    });
  }
  ~FakeHttpServer() {
    shutdown(listener_, SHUT_RDWR);
    thread_.join();
    close(listener_);
    SSL_CTX_free(tls_);
  }

  const std::string& url() const { return url_; }

 private:
  void Serve(int fd) {
    Exchange exchange;
    exchange.connection = BIO_new_socket(fd, BIO_CLOSE);
    if (tls_ != nullptr) exchange.connection = BIO_push(BIO_new_ssl(tls_, 0), exchange.connection);
    bool open = true;
    while (open && !exchange.head.ends_with("\r\n\r\n")) open = exchange.Read(exchange.head);
    const size_t length = std::stoul("0" + exchange.Header("Content-Length"));
    while (open && exchange.body.size() < length) open = exchange.Read(exchange.body);
    if (open) handler_(exchange);
    BIO_free_all(exchange.connection);
  }

  const Handler handler_;
  const int listener_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  SSL_CTX* tls_ = nullptr;
  std::string url_;
  std::thread thread_;
};

}  // namespace kv::test
