#include "storage/objects/aws.h"

#include <algorithm>
#include <chrono>
#include <pugixml.hpp>
#include <thread>

#include "absl/strings/ascii.h"
#include "absl/time/clock.h"
#include "base/file.h"
#include "base/sha256.h"
#include "base/status.h"

namespace kv::objects {
namespace {

using enum absl::StatusCode;

constexpr int kAttemptsMax = 4;
constexpr std::chrono::milliseconds kRetryPause(100);
constexpr std::chrono::seconds kRetryPeriod(5);  // Counted from the first failure.

struct Refusal {
  std::string_view causes;  // Error codes and HTTP statuses.
  absl::StatusCode code;
  std::string_view reason, step;
};
// The first match counts. Unavailable is retried.
constexpr Refusal kRefusals[] = {
    {"NoSuchKey", kNotFound, "the object does not exist", "check the URL"},
    {"NoSuchBucket", kFailedPrecondition, "the bucket does not exist",
     "create it, or correct the URL"},
    {"NoSuchUpload", kFailedPrecondition, "the server has ended the multipart upload", "try again"},
    {"SignatureDoesNotMatch", kUnauthenticated, "the signature is wrong",
     "check the secret access key"},
    {"InvalidAccessKeyId,InvalidToken", kUnauthenticated,
     "the server does not know the credentials",
     "check the access key id, the session token and the endpoint"},
    {"ExpiredToken,ExpiredTokenException,TokenRefreshRequired", kUnauthenticated,
     "the credentials have expired", "renew them"},
    {"InvalidIdentityToken,IDPRejectedClaim", kUnauthenticated, "the token is not valid",
     "check its audience and the identity provider of the role"},
    {"RequestTimeTooSkewed", kFailedPrecondition,
     "the clocks of this machine and the server differ too much", "synchronize them"},
    {"AuthorizationHeaderMalformed,IllegalLocationConstraintException,InvalidRegion,301,307",
     kFailedPrecondition, "the bucket is in another region",
     "set ?region= in the URL, or AWS_REGION"},
    {"QuotaExceeded,XMinioAdminBucketQuotaExceeded,507", kResourceExhausted, "the bucket is full",
     "free some space, or raise its quota"},
    {"401,403", kPermissionDenied, "access denied", "check the credentials and their permissions"},
    {"RequestTimeout,200,408,429,500,502,503,504", kUnavailable,
     "the server has failed or is overloaded", "if this lasts, check its log and its free space"},
};
constexpr Refusal kOtherRefusal = {"", kFailedPrecondition, "the server refused the request",
                                   "check the endpoint, the style and the server's log"};

// Servers repeat credentials in their messages, in any encoding. So the error shows only the code
// and the region.
absl::Status Explain(HttpClient::Response& response, const Credentials& hidden) {
  const auto may_show = [&](const std::string& word) {
    const auto has = [&](const std::string& secret) {
      return !secret.empty() && word.find(secret) != std::string::npos;
    };
    return word.size() < 64 && IsPlain(word, "-.") && !has(hidden.key_id) && !has(hidden.secret) &&
           !has(hidden.token);
  };
  const std::string http_status = std::to_string(response.code);
  const std::string code =
      XmlText(response.body, "Error/Code") + XmlText(response.body, "ErrorResponse/Error/Code");
  std::string region = XmlText(response.body, "Error/Region");
  if (region.empty()) region = response.headers["x-amz-bucket-region"];
  const Refusal* refusal = std::ranges::find_if(kRefusals, [&](const Refusal& known) {
    return std::ranges::any_of(Split(known.causes, ','), [&](const std::string& cause) {
      return cause == code || cause == http_status;
    });
  });
  if (refusal == std::end(kRefusals)) refusal = &kOtherRefusal;
  return MakeStatus(refusal->code, "{} (HTTP {}{}{}); {}", refusal->reason, http_status,
                    may_show(code) ? " " + code : "", may_show(region) ? ", region " + region : "",
                    refusal->step);
}

absl::StatusOr<HttpClient::Response> CallOnce(const HttpClient& http,
                                              const HttpClient::Request& request,
                                              const Credentials& hidden) {
  auto response = http.Send(request);
  if (!response.ok()) {
    return MakeStatus(kUnavailable,
                      "no complete response from {} ({}); check the endpoint and the network",
                      Split(request.url, '/')[2], Message(response.status()));
  }
  // The completion of a multipart upload sends status 200 before it knows its result.
  const bool failed_late =
      request.method == "POST" && !XmlText(response->body, "Error/Code").empty();
  if (response->code / 100 == 2 && !failed_late) return response;
  if (response->code == 416 && request.method == "GET") return response;
  return Explain(*response, hidden);
}

absl::StatusOr<std::string> ReadCredentialFile(const std::string& path) {
  absl::StatusOr<std::string> text = ReadWholeFile(path);
  if (!text.ok()) return absl::Status(kUnauthenticated, text.status().message());
  return text;
}

}  // namespace

std::string FirstVariable(const Variables& environment, std::initializer_list<const char*> names) {
  for (const char* name : names) {
    const auto it = environment.find(name);
    if (it != environment.end() && !Trim(it->second).empty()) return std::string(Trim(it->second));
  }
  return "";
}

bool IsPlain(std::string_view text, std::string_view others) {
  return !text.empty() && std::ranges::all_of(text, [&](char c) {
    return absl::ascii_isalnum(static_cast<uint8_t>(c)) || others.find(c) != std::string::npos;
  });
}

std::string PercentEncode(std::string_view text) {
  std::string encoded;
  for (const char c : text) {
    encoded += IsPlain({&c, 1}, "-._~") ? std::string(1, c)
                                        : fmt::format("%{:02X}", static_cast<uint8_t>(c));
  }
  return encoded;
}

std::string XmlText(const std::string& document, const char* path) {
  pugi::xml_document xml;
  return xml.load_string(document.c_str()) ? xml.first_element_by_path(path).child_value() : "";
}

void SignForS3(HttpClient::Request& request, const Credentials& keys, const std::string& region) {
  const std::string time = absl::FormatTime("%Y%m%dT%H%M%SZ", absl::Now(), absl::UTCTimeZone());
  const std::string body_sum = HexSha256(request.body);
  const auto url = Split(request.url.substr(request.url.find("//") + 2), '?');
  const size_t path = url[0].find('/');
  std::map<std::string, std::string> headers = {
      {"host", url[0].substr(0, path)}, {"x-amz-content-sha256", body_sum}, {"x-amz-date", time}};
  if (!keys.token.empty()) headers["x-amz-security-token"] = keys.token;
  if (request.method == "PUT" || request.method == "POST") {
    headers["content-type"] = "application/octet-stream";  // libcurl would declare a form.
  }
  std::string names, lines;
  for (const auto& [name, value] : headers) {
    names += names.empty() ? name : ";" + name;
    lines += fmt::format("{}:{}\n", name, value);
    request.headers.push_back(fmt::format("{}: {}", name, value));
  }
  const std::string canonical =
      fmt::format("{}\n{}\n{}\n{}\n{}\n{}", request.method, url[0].substr(path),
                  url.size() > 1 ? url[1] : "", lines, names, body_sum);
  const std::string scope = fmt::format("{}/{}/s3/aws4_request", time.substr(0, 8), region);
  std::string key = "AWS4" + keys.secret;
  for (const std::string& step : Split(scope, '/')) key = Hmac(key, step);
  const std::string text =
      fmt::format("AWS4-HMAC-SHA256\n{}\n{}\n{}", time, scope, HexSha256(canonical));
  request.headers.push_back(fmt::format(
      "Authorization: AWS4-HMAC-SHA256 Credential={}/{}, SignedHeaders={}, Signature={}",
      keys.key_id, scope, names, HexOf(Hmac(key, text))));
}

absl::StatusOr<HttpClient::Response> CallAws(const HttpClient& http,
                                             const HttpClient::Request& request,
                                             const Credentials& hidden,
                                             const std::atomic<bool>* cancelled) {
  auto response = CallOnce(http, request, hidden);
  const auto deadline = std::chrono::steady_clock::now() + kRetryPeriod;
  for (int attempts = 1; absl::IsUnavailable(response.status()); ++attempts) {
    if (cancelled != nullptr && *cancelled) return absl::CancelledError("cancelled");
    if (attempts == kAttemptsMax || std::chrono::steady_clock::now() > deadline) break;
    std::this_thread::sleep_for(kRetryPause * attempts);
    response = CallOnce(http, request, hidden);
  }
  return response;
}

CredentialSource::CredentialSource(Variables environment, std::string sts_url,
                                   const std::atomic<bool>* cancelled)
    : environment_(std::move(environment)), sts_url_(std::move(sts_url)), cancelled_(cancelled) {}

absl::StatusOr<Credentials> CredentialSource::Get() {
  if (!Variable("AWS_ACCESS_KEY_ID").empty()) {
    return Credentials{Variable("AWS_ACCESS_KEY_ID"), Variable("AWS_SECRET_ACCESS_KEY"),
                       Variable("AWS_SESSION_TOKEN")};
  }
  auto found = FromFile();
  if (found.ok()) return found;
  if (!Variable("AWS_WEB_IDENTITY_TOKEN_FILE").empty()) return FromWebIdentity();
  return MakeStatus(
      kUnauthenticated,
      "there are no credentials ({}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
      "AWS_SHARED_CREDENTIALS_FILE, or AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN",
      Message(found.status()));
}

void CredentialSource::Refused() {
  const MutexLock lock(mutex_);
  renew_at_ = expires_at_ = absl::InfinitePast();
}

absl::StatusOr<Credentials> CredentialSource::FromFile() const {
  std::string path = Variable("AWS_SHARED_CREDENTIALS_FILE");
  if (path.empty()) path = Variable("HOME") + "/.aws/credentials";
  std::string profile = Variable("AWS_PROFILE");
  if (profile.empty()) profile = "default";
  ASSIGN_OR_RETURN(const std::string text, ReadCredentialFile(path));
  Variables values;
  bool in_profile = false;
  for (const std::string& untrimmed : Split(text, '\n')) {
    const std::string_view line = Trim(untrimmed);
    if (line.starts_with('[')) in_profile = Trim(line.substr(1, line.find(']') - 1)) == profile;
    const size_t equals = line.find('=');
    if (!in_profile || equals == std::string::npos) continue;
    const std::string name(Trim(line.substr(0, equals)));
    values[absl::AsciiStrToLower(name)] = Trim(line.substr(equals + 1));
  }
  Credentials found{values["aws_access_key_id"], values["aws_secret_access_key"],
                    values["aws_session_token"]};
  if (!found.key_id.empty() && !found.secret.empty()) return found;
  return MakeStatus(kUnauthenticated,
                    "{} lacks aws_access_key_id or aws_secret_access_key under [{}]", path,
                    profile);
}

absl::StatusOr<HttpClient::Response> CredentialSource::AssumeRole() const {
  ASSIGN_OR_RETURN(const std::string text,
                   ReadCredentialFile(Variable("AWS_WEB_IDENTITY_TOKEN_FILE")));
  const std::string token(Trim(text));
  const std::string session = Variable("AWS_ROLE_SESSION_NAME");
  const std::string form = fmt::format(
      "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={}&RoleSessionName={}"
      "&WebIdentityToken={}",
      PercentEncode(Variable("AWS_ROLE_ARN")), session.empty() ? "kvd" : PercentEncode(session),
      PercentEncode(token));
  const HttpClient http({.ca_file = Variable("AWS_CA_BUNDLE"),
                         .timeout = absl::Seconds(10),
                         .cancelled = cancelled_});
  return CallAws(http, {.method = "POST", .url = sts_url_ + "/", .body = form}, {.token = token},
                 cancelled_);
}

absl::StatusOr<Credentials> CredentialSource::FromWebIdentity() {
  if (const MutexLock lock(mutex_); absl::Now() < renew_at_) return role_;
  const auto response = AssumeRole();
  const auto field = [&](const std::string& name) {
    const std::string path =
        "AssumeRoleWithWebIdentityResponse/AssumeRoleWithWebIdentityResult/Credentials/" + name;
    return response.ok() ? std::string(Trim(XmlText(response->body, path.c_str()))) : "";
  };
  const MutexLock lock(mutex_);
  const absl::Time now = absl::Now();
  if (absl::Time end; absl::ParseTime(absl::RFC3339_full, field("Expiration"), &end, nullptr)) {
    role_ = {field("AccessKeyId"), field("SecretAccessKey"), field("SessionToken")};
    expires_at_ = end;
  } else if (now >= expires_at_) {
    return MakeStatus(kUnauthenticated,
                      "STS gave no credentials for the web identity token and the role {}: {}",
                      Variable("AWS_ROLE_ARN"),
                      response.ok() ? "the response is not valid; check AWS_ENDPOINT_URL_STS"
                                    : Message(response.status()));
  }
  renew_at_ = now + (expires_at_ - now) / 2;
  return role_;
}

}  // namespace kv::objects
