// Helpers for requests to S3 and STS: credentials, signatures, retries, and error messages.
#pragma once

#include <initializer_list>
#include <string>
#include <string_view>

#include "base/http_client.h"
#include "base/mutex.h"
#include "base/text.h"
#include "storage/objects/retrier.h"

namespace kv::objects {

// Returns the trimmed value of the first non-empty variable in `names`, or "" if there is none.
std::string FirstVariable(const Variables& environment, std::initializer_list<const char*> names);
// Whether `text` is non-empty and consists only of letters, digits and the characters in `others`.
bool IsPlain(std::string_view text, std::string_view others);
std::string PercentEncode(std::string_view text);
std::string XmlText(const std::string& document, const char* path);  // Empty if `path` is missing.

// Returns the proxy settings for `url`, based on HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
HttpClient::Proxy ProxyFor(const std::string& url, const Variables& environment);

struct Credentials {
  std::string key_id = {}, secret = {}, token = {};
  absl::Time expires_at = absl::InfinitePast();  // Only role credentials expire.
};

// Signs the request with AWS Signature Version 4, after adding `headers` (with lowercase names)
// and, for a PUT, the body's checksum. The URL must be canonical: encoded by PercentEncode, with a
// sorted query and "=" after each name. libcurl can sign too, but version 8.14 mishandles "%2B",
// which occurs in continuation tokens and upload IDs.
void SignForS3(HttpClient::Request& request, const Credentials& keys, const std::string& region,
               Variables headers = {});

// Sends the request, and has `retrier` repeat it if the server or the connection fails. Returns a
// response with status 2xx or 416 (Range Not Satisfiable), or an error that says what went wrong
// and what to do about it. The error never reveals the credentials in `hidden`.
absl::StatusOr<HttpClient::Response> CallAws(const HttpClient& http,
                                             const HttpClient::Request& request,
                                             const Credentials& hidden, Retrier& retrier,
                                             absl::Duration min_retry_delay = {});

// Finds credentials in the sources listed in docs/operate/backup.md. Role credentials are renewed
// after half their lifetime, and stay in use until they expire if the renewal fails. Thread-safe.
class CredentialSource {
 public:
  CredentialSource(Variables environment, std::string sts_url, const std::atomic<bool>* cancelled,
                   const OutagePolicy& outages);
  absl::StatusOr<Credentials> Get();
  void Invalidate();  // Drops the cached role credentials. Call it when the server rejects them.

 private:
  std::string Variable(const char* name) const { return FirstVariable(environment_, {name}); }
  absl::StatusOr<Credentials> FromFile() const;
  // Returns cached role credentials, calling `fetch` first if they are due for renewal.
  using Fetch = absl::StatusOr<Credentials> (CredentialSource::*)() const;
  absl::StatusOr<Credentials> Cached(Fetch fetch, const std::string& failure);
  absl::StatusOr<Credentials> FromWebIdentity() const;
  absl::StatusOr<Credentials> FromContainer() const;
  absl::StatusOr<Credentials> FromInstance() const;
  // Sends the request directly, so that no proxy sees the credentials, and returns the trimmed
  // body. `token` is the secret in the request's headers, which is kept out of error messages.
  absl::StatusOr<std::string> SendWithoutProxy(const HttpClient::Request& request,
                                               const std::string& token) const;

  const Variables environment_;
  const std::string sts_url_;
  const std::atomic<bool>* const cancelled_;
  mutable Retrier retrier_;
  Mutex mutex_;
  Credentials role_ ABSL_GUARDED_BY(mutex_);
  absl::Time renew_at_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::objects
