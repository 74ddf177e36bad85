#include "base/http_client.h"

#include <curl/curl.h>
#include <sys/socket.h>

#include <array>
#include <memory>

#include "absl/strings/ascii.h"
#include "base/check.h"
#include "base/status.h"

namespace kv {
namespace {

constexpr int kCancelCheckMilliseconds = 100;
constexpr long kStalledBytesPerSecond = 1024;

struct ResponseBody {
  size_t bytes_max = 0;
  std::string bytes = {};

  // libcurl's write callback. If the body would exceed `bytes_max`, it returns 0, which makes the
  // transfer fail with CURLE_WRITE_ERROR.
  static size_t Append(char* data, size_t, size_t size, void* to) {
    auto& body = *static_cast<ResponseBody*>(to);
    if (size > body.bytes_max - body.bytes.size()) return 0;
    body.bytes.append(data, size);
    return size;
  }
};

// Replaces curl_easy_perform, which would notice a cancellation only once a second.
CURLcode Perform(CURLM* multi, CURL* transfer, const std::atomic<bool>* cancelled) {
  KV_CHECK(curl_multi_add_handle(multi, transfer) == CURLM_OK);
  int running = 0;
  while ((cancelled == nullptr || !*cancelled) && curl_multi_perform(multi, &running) == CURLM_OK &&
         running > 0) {
    curl_multi_poll(multi, nullptr, 0, kCancelCheckMilliseconds, nullptr);
  }
  // There is no message if the transfer did not finish, for example because it was cancelled.
  const CURLMsg* const ended = curl_multi_info_read(multi, &running);
  const CURLcode result = ended != nullptr ? ended->data.result : CURLE_ABORTED_BY_CALLBACK;
  curl_multi_remove_handle(multi, transfer);
  return result;
}

// Opens a socket with SOCK_CLOEXEC, because libcurl's own sockets leak into child processes.
curl_socket_t OpenSocket(void*, curlsocktype, curl_sockaddr* address) {
  return socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
}

HttpClient::Response ResponseOf(CURL* transfer, std::string body) {
  long code = 0;
  curl_easy_getinfo(transfer, CURLINFO_RESPONSE_CODE, &code);
  HttpClient::Response response{.code = static_cast<int>(code), .body = std::move(body)};
  curl_header* header = nullptr;
  while ((header = curl_easy_nextheader(transfer, CURLH_HEADER, -1, header)) != nullptr) {
    response.headers[absl::AsciiStrToLower(header->name)] = header->value;
  }
  return response;
}

}  // namespace

HttpClient::~HttpClient() {
  for (void* session : idle_sessions_) curl_multi_cleanup(session);
}

void* HttpClient::TakeSession() const {
  const MutexLock lock(mutex_);
  if (idle_sessions_.empty()) return curl_multi_init();
  void* const session = idle_sessions_.back();
  idle_sessions_.pop_back();
  return session;
}

void HttpClient::ReturnSession(void* session) const {
  if (!options_.reuse_connections) {
    curl_multi_cleanup(session);
    return;
  }
  const MutexLock lock(mutex_);
  idle_sessions_.push_back(session);
}

absl::StatusOr<HttpClient::Response> HttpClient::Send(const Request& request) const {
  static const CURLcode initialized = curl_global_init(CURL_GLOBAL_DEFAULT);
  KV_CHECK(initialized == CURLE_OK);
  std::unique_ptr<curl_slist, decltype(&curl_slist_free_all)> headers(nullptr, curl_slist_free_all);
  for (const std::string& header : request.headers) {
    headers.reset(curl_slist_append(headers.release(), header.c_str()));
  }
  ResponseBody body{.bytes_max = options_.response_bytes_max};
  std::array<char, CURL_ERROR_SIZE> error{};
  const std::unique_ptr<CURL, decltype(&curl_easy_cleanup)> transfer(curl_easy_init(),
                                                                     curl_easy_cleanup);
  CURLcode result = CURLE_OK;
  const auto set = [&](CURLoption option, auto value) {
    if (result == CURLE_OK) result = curl_easy_setopt(transfer.get(), option, value);
  };
  set(CURLOPT_URL, request.url.c_str());
  set(CURLOPT_CUSTOMREQUEST, request.method.c_str());
  set(CURLOPT_NOBODY, request.method == "HEAD" ? 1L : 0L);
  set(CURLOPT_HTTPHEADER, headers.get());
  if (!request.body.empty() || request.method == "PUT" || request.method == "POST") {
    set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body.size()));
    set(CURLOPT_POSTFIELDS, request.body.data());
  }
  if (const long seconds = absl::ToInt64Seconds(request.stall_timeout); seconds > 0) {
    set(CURLOPT_CONNECTTIMEOUT, seconds);
    set(CURLOPT_LOW_SPEED_TIME, seconds);
    set(CURLOPT_LOW_SPEED_LIMIT, kStalledBytesPerSecond);
  }
  set(CURLOPT_OPENSOCKETFUNCTION, &OpenSocket);
  set(CURLOPT_TCP_KEEPALIVE, 1L);  // Keeps a NAT from forgetting a connection between requests.
  set(CURLOPT_TCP_KEEPIDLE, 30L);
  set(CURLOPT_TCP_KEEPINTVL, 15L);
  set(CURLOPT_PROTOCOLS_STR, "http,https");
  set(CURLOPT_PATH_AS_IS, 1L);
  // Set both options even if they are empty. Otherwise libcurl takes them from the environment.
  set(CURLOPT_PROXY, options_.proxy.url.c_str());
  set(CURLOPT_NOPROXY, options_.proxy.except.c_str());
  if (!options_.ca_file.empty()) {
    set(CURLOPT_CAINFO, options_.ca_file.c_str());
    set(CURLOPT_CAPATH, static_cast<const char*>(nullptr));  // Ignore the system's CAs.
  }
  set(CURLOPT_TIMEOUT_MS, long{absl::ToInt64Milliseconds(options_.timeout)});
  set(CURLOPT_NOSIGNAL, 1L);
  set(CURLOPT_WRITEFUNCTION, &ResponseBody::Append);
  set(CURLOPT_WRITEDATA, &body);
  set(CURLOPT_ERRORBUFFER, error.data());
  CURLM* const session = TakeSession();
  if (result == CURLE_OK) result = Perform(session, transfer.get(), options_.cancelled);
  ReturnSession(session);
  if (result == CURLE_WRITE_ERROR) {
    return Unavailable("the response is larger than {} bytes", body.bytes_max);
  }
  if (result != CURLE_OK) {
    const std::string why = error[0] != 0 ? error.data() : curl_easy_strerror(result);
    // Replace libcurl's message, because it quotes the proxy URL with its password.
    const bool bad_proxy = why.starts_with("Unsupported proxy");
    return absl::UnavailableError(bad_proxy ? "invalid proxy URL" : why);
  }
  return ResponseOf(transfer.get(), std::move(body.bytes));
}

}  // namespace kv
