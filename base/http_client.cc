#include "base/http_client.h"

#include <curl/curl.h>

#include <array>
#include <memory>

#include "base/check.h"
#include "base/status.h"

namespace kv {
namespace {

constexpr int kCancelCheckMilliseconds = 100;

struct ResponseBody {
  size_t bytes_max = 0;
  std::string bytes = {};

  // libcurl fails with CURLE_WRITE_ERROR if this does not take all bytes.
  static size_t Append(char* data, size_t, size_t size, void* to) {
    auto& body = *static_cast<ResponseBody*>(to);
    if (size > body.bytes_max - body.bytes.size()) return 0;
    body.bytes.append(data, size);
    return size;
  }
};

// Like curl_easy_perform, which would notice a cancellation only once a second.
CURLcode Perform(CURL* transfer, const std::atomic<bool>* cancelled) {
  CURLM* const multi = curl_multi_init();
  KV_CHECK(curl_multi_add_handle(multi, transfer) == CURLM_OK);
  int running = 0;
  while ((cancelled == nullptr || !*cancelled) && curl_multi_perform(multi, &running) == CURLM_OK &&
         running > 0) {
    curl_multi_poll(multi, nullptr, 0, kCancelCheckMilliseconds, nullptr);
  }
  const CURLMsg* const ended = curl_multi_info_read(multi, &running);
  const CURLcode result = ended != nullptr ? ended->data.result : CURLE_ABORTED_BY_CALLBACK;
  curl_multi_remove_handle(multi, transfer);
  curl_multi_cleanup(multi);
  return result;
}

}  // namespace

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
  if (!request.body.empty()) {
    set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body.size()));
    set(CURLOPT_POSTFIELDS, request.body.data());
  }
  set(CURLOPT_PROTOCOLS_STR, "http,https");
  set(CURLOPT_PROXY, "");  // Otherwise libcurl takes one from the environment.
  if (!options_.ca_file.empty()) {
    set(CURLOPT_CAINFO, options_.ca_file.c_str());
    set(CURLOPT_CAPATH, static_cast<const char*>(nullptr));  // Its default adds the system's CAs.
  }
  set(CURLOPT_TIMEOUT_MS, long{absl::ToInt64Milliseconds(options_.timeout)});
  set(CURLOPT_NOSIGNAL, 1L);
  set(CURLOPT_WRITEFUNCTION, &ResponseBody::Append);
  set(CURLOPT_WRITEDATA, &body);
  set(CURLOPT_ERRORBUFFER, error.data());
  if (result == CURLE_OK) result = Perform(transfer.get(), options_.cancelled);
  if (result == CURLE_WRITE_ERROR) {
    return MakeStatus(absl::StatusCode::kUnavailable, "the response is larger than {} bytes",
                      body.bytes_max);
  }
  if (result != CURLE_OK) {
    return absl::UnavailableError(error[0] != 0 ? error.data() : curl_easy_strerror(result));
  }
  long code = 0;
  curl_easy_getinfo(transfer.get(), CURLINFO_RESPONSE_CODE, &code);
  return Response{.code = static_cast<int>(code), .body = std::move(body.bytes)};
}

}  // namespace kv
