#include "storage/objects/aws.h"

#include <openssl/evp.h>

#include <algorithm>
#include <nlohmann/json.hpp>
#include <pugixml.hpp>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/time/clock.h"
#include "base/file.h"
#include "base/sha256.h"
#include "base/status.h"
#include "base/url.h"
#include "storage/objects/object_store.h"

namespace kv::objects {
namespace {

using enum absl::StatusCode;

constexpr char kContainerPath[] = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
constexpr char kContainerUrl[] = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

struct ErrorMapping {
  std::string_view causes;  // A comma-separated list of error codes and HTTP statuses.
  absl::StatusCode code;
  std::string_view reason, step;  // What went wrong, and what the operator should do next.
};
// Maps S3 and STS errors to statuses. The first matching row wins. CallAws retries kUnavailable.
constexpr ErrorMapping kErrorMappings[] = {
    {"NoSuchKey", kNotFound, "the object does not exist", "check the URL"},
    {"NoSuchBucket", kFailedPrecondition, "the bucket does not exist",
     "create it, or correct the URL"},
    {"NoSuchUpload", kFailedPrecondition, "the server aborted the multipart upload", "try again"},
    {"SignatureDoesNotMatch", kUnauthenticated, "the signature does not match",
     "check the secret access key"},
    {"InvalidAccessKeyId,InvalidToken", kUnauthenticated,
     "the server does not recognize the credentials",
     "check the access key ID, the session token and the endpoint"},
    {"ExpiredToken,ExpiredTokenException,TokenRefreshRequired", kUnauthenticated,
     "the credentials have expired", "renew them"},
    {"InvalidIdentityToken,IDPRejectedClaim", kUnauthenticated, "the token is not valid",
     "check its audience and the role's identity provider"},
    {"RequestTimeTooSkewed", kFailedPrecondition,
     "too much clock skew between this machine and the server", "synchronize their clocks"},
    {"AuthorizationHeaderMalformed,IllegalLocationConstraintException,InvalidRegion,301,307",
     kFailedPrecondition, "the bucket is in another region",
     "set ?region= in the URL, or AWS_REGION"},
    {"QuotaExceeded,XMinioAdminBucketQuotaExceeded,507", kResourceExhausted, "the bucket is full",
     "free some space, or raise its quota"},
    {"407", kPermissionDenied, "the proxy rejected the request", "check the password in its URL"},
    {"KMS.NotFoundException,KMS.DisabledException", kFailedPrecondition,
     "the KMS key cannot be used", "check that it exists and is enabled"},
    {"401,403", kPermissionDenied, "access denied", "check the credentials and their permissions"},
    // 520 to 527 are Cloudflare's codes for a failure behind its proxy.
    {"BadDigest,RequestTimeout,200,408,429,500,502,503,504,520,521,522,523,524,525,526,527",
     kUnavailable, "the server failed or is overloaded",
     "if this persists, check its log and free space"},
};
constexpr ErrorMapping kDefaultMapping = {
    "", kFailedPrecondition, "the server rejected the request",
    "check the endpoint, the addressing style and the server's log"};

// Converts an error response to a status. Quotes only the error code and the region, because the
// server's message may echo credentials in any encoding.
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
  const ErrorMapping* mapping = std::ranges::find_if(kErrorMappings, [&](const ErrorMapping& row) {
    return std::ranges::any_of(Split(row.causes, ','), [&](const std::string& cause) {
      return cause == code || cause == http_status;
    });
  });
  if (mapping == std::end(kErrorMappings)) mapping = &kDefaultMapping;
  const absl::Status error =
      MakeStatus(mapping->code, "{} (HTTP {}{}{}); {}", mapping->reason, http_status,
                 may_show(code) ? " " + code : "", may_show(region) ? ", region " + region : "",
                 mapping->step);
  return code == "InvalidObjectState" ? kColdStorageTag.AddTo(error) : error;
}

// Extracts the host and port from an HTTP or HTTPS URL. The host is empty if the URL is not valid.
Url ServerOf(const std::string& url) {
  const std::string server = url.substr(0, url.find_first_of("/?", url.find("//") + 2));
  const char* const port = url.starts_with("https://") ? ":443" : ":80";
  return ParseUrl(server).value_or(ParseUrl(server + port).value_or(Url()));
}

absl::StatusOr<HttpClient::Response> CallOnce(const HttpClient& http,
                                              const HttpClient::Request& request,
                                              const Credentials& hidden) {
  auto response = http.Send(request);
  if (!response.ok()) {
    return kNoResponseTag.AddTo(Unavailable(
        "no complete response from {} ({}); check the endpoint, the network and any proxy",
        ServerOf(request.url).HostPort(), Message(response.status())));
  }
  // Check the body too, because CompleteMultipartUpload can return an error with status 200.
  const bool failed_late =
      request.method == "POST" && !XmlText(response->body, "Error/Code").empty();
  if (response->code / 100 == 2 && !failed_late) return response;
  // 416 (Range Not Satisfiable) is the normal response to a ranged read of an empty object.
  if (response->code == 416 && request.method == "GET") return response;
  return Explain(*response, hidden);
}

// Parses the temporary credentials in a response. `field(name)` returns one field of the response,
// and `token_name` is the name of the field with the session token.
absl::StatusOr<Credentials> RoleCredentials(const auto& field, const char* token_name) {
  Credentials role{field("AccessKeyId"), field("SecretAccessKey"), field(token_name)};
  if (role.key_id.empty() || role.secret.empty() ||
      !absl::ParseTime(absl::RFC3339_full, field("Expiration"), &role.expires_at, nullptr)) {
    return absl::UnauthenticatedError("the response has no valid credentials");
  }
  return role;
}

absl::StatusOr<Credentials> JsonCredentials(const absl::StatusOr<std::string>& body) {
  RETURN_IF_ERROR(body.status());
  const auto json = nlohmann::json::parse(*body, nullptr, /*allow_exceptions=*/false);
  const auto field = [&json](const char* name) {
    return json.contains(name) && json[name].is_string() ? json[name].get<std::string>() : "";
  };
  return RoleCredentials(field, "Token");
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

HttpClient::Proxy ProxyFor(const std::string& url, const Variables& environment) {
  const Url server = ServerOf(url);
  HttpClient::Proxy proxy{server.has_tls()
                              ? FirstVariable(environment, {"https_proxy", "HTTPS_PROXY"})
                              : FirstVariable(environment, {"http_proxy", "HTTP_PROXY"})};
  // libcurl doesn't support NO_PROXY list items like HOST:PORT, *.DOMAIN or *, so translate them.
  for (std::string item : SplitAtCommas(FirstVariable(environment, {"no_proxy", "NO_PROXY"}))) {
    if (item == "*") return {};
    if (const auto at = ParseUrl(item); at.ok() && at->port == server.port) item = at->host;
    proxy.except += item.substr(item.starts_with("*.") ? 1 : 0) + ",";
  }
  return proxy;
}

void SignForS3(HttpClient::Request& request, const Credentials& keys, const std::string& region,
               Variables headers) {
  const std::string time = absl::FormatTime("%Y%m%dT%H%M%SZ", absl::Now(), absl::UTCTimeZone());
  const std::string body_sum = HexSha256(request.body);
  const auto url = Split(request.url.substr(request.url.find("//") + 2), '?');
  const size_t path = url[0].find('/');
  headers.insert(
      {{"host", url[0].substr(0, path)}, {"x-amz-content-sha256", body_sum}, {"x-amz-date", time}});
  // Send Content-MD5, because Object Lock requires a checksum. Omit it if OpenSSL lacks MD5.
  if (std::string md5(16, 0);
      request.method == "PUT" &&
      EVP_Q_digest(nullptr, "MD5", "-fips", request.body.data(), request.body.size(),
                   reinterpret_cast<unsigned char*>(md5.data()), nullptr) == 1) {
    headers["content-md5"] = absl::Base64Escape(md5);
  }
  if (!keys.token.empty()) headers["x-amz-security-token"] = keys.token;
  if (request.method == "PUT" || request.method == "POST") {
    headers["content-type"] = "application/octet-stream";  // libcurl defaults to form data.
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
                                             const Credentials& hidden, Retrier& retrier,
                                             absl::Duration min_retry_delay) {
  absl::StatusOr<HttpClient::Response> response;
  const auto attempt = [&] {
    response = CallOnce(http, request, hidden);
    return response.status();
  };
  RETURN_IF_ERROR(retrier.Run(attempt, min_retry_delay));
  return response;
}

CredentialSource::CredentialSource(Variables environment, std::string sts_url,
                                   const std::atomic<bool>* cancelled, const OutagePolicy& outages)
    : environment_(std::move(environment)),
      sts_url_(std::move(sts_url)),
      cancelled_(cancelled),
      retrier_(outages, cancelled) {}

absl::StatusOr<Credentials> CredentialSource::Get() {
  if (!Variable("AWS_ACCESS_KEY_ID").empty()) {
    return Credentials{Variable("AWS_ACCESS_KEY_ID"), Variable("AWS_SECRET_ACCESS_KEY"),
                       Variable("AWS_SESSION_TOKEN")};
  }
  auto found = FromFile();
  if (found.ok()) return found;
  if (!Variable("AWS_WEB_IDENTITY_TOKEN_FILE").empty()) {
    return Cached(&CredentialSource::FromWebIdentity,
                  "cannot get credentials from STS with the web identity token for role " +
                      Variable("AWS_ROLE_ARN"));
  }
  const std::string no_credentials = fmt::format(
      "no credentials found ({}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
      "AWS_SHARED_CREDENTIALS_FILE",
      Message(found.status()));
  // Fail if AWS_PROFILE is not usable, so that a typo does not fall back to the machine's role.
  if (const std::string profile = Variable("AWS_PROFILE");
      !profile.empty() && profile != "default") {
    return absl::UnauthenticatedError(no_credentials + ", or correct AWS_PROFILE");
  }
  if (!FirstVariable(environment_, {kContainerPath, kContainerUrl}).empty()) {
    return Cached(
        &CredentialSource::FromContainer,
        "cannot get credentials for this pod's or task's role from the container endpoint");
  }
  return Cached(&CredentialSource::FromInstance,
                no_credentials + ", or give the pod or machine a role. Instance metadata");
}

void CredentialSource::Invalidate() {
  const MutexLock lock(mutex_);
  renew_at_ = role_.expires_at = absl::InfinitePast();
}

absl::StatusOr<Credentials> CredentialSource::FromFile() const {
  std::string path = Variable("AWS_SHARED_CREDENTIALS_FILE");
  if (path.empty()) path = Variable("HOME") + "/.aws/credentials";
  std::string profile = Variable("AWS_PROFILE");
  if (profile.empty()) profile = "default";
  ASSIGN_OR_RETURN(const std::string text, ReadWholeFile(path));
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

absl::StatusOr<Credentials> CredentialSource::FromWebIdentity() const {
  ASSIGN_OR_RETURN(const std::string text, ReadWholeFile(Variable("AWS_WEB_IDENTITY_TOKEN_FILE")));
  const std::string token(Trim(text));
  const std::string session = Variable("AWS_ROLE_SESSION_NAME");
  const std::string form = fmt::format(
      "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={}&RoleSessionName={}"
      "&WebIdentityToken={}",
      PercentEncode(Variable("AWS_ROLE_ARN")), session.empty() ? "kvd" : PercentEncode(session),
      PercentEncode(token));
  const HttpClient http({.ca_file = Variable("AWS_CA_BUNDLE"),
                         .timeout = absl::Seconds(10),
                         .cancelled = cancelled_,
                         .proxy = ProxyFor(sts_url_, environment_)});
  const HttpClient::Request request{.method = "POST", .url = sts_url_ + "/", .body = form};
  ASSIGN_OR_RETURN(const auto response, CallAws(http, request, {.token = token}, retrier_));
  const auto field = [&](const std::string& name) {
    const std::string path =
        "AssumeRoleWithWebIdentityResponse/AssumeRoleWithWebIdentityResult/Credentials/" + name;
    return std::string(Trim(XmlText(response.body, path.c_str())));
  };
  return RoleCredentials(field, "SessionToken");
}

absl::StatusOr<std::string> CredentialSource::SendWithoutProxy(const HttpClient::Request& request,
                                                               const std::string& token) const {
  if (token.find_first_of("\r\n") != std::string::npos) {
    return absl::UnauthenticatedError("the token has more than one line");
  }
  const HttpClient http(
      {.ca_file = Variable("AWS_CA_BUNDLE"), .timeout = absl::Seconds(2), .cancelled = cancelled_});
  const auto response = CallAws(http, request, {.token = token}, retrier_);
  if (response.ok()) return std::string(Trim(response->body));
  const std::string why(Message(response.status()));
  // Drop the suggested next step at the end of the message, because it applies only to S3.
  return absl::UnauthenticatedError(why.substr(0, why.rfind("; ")));
}

absl::StatusOr<Credentials> CredentialSource::FromContainer() const {
  const std::string path = Variable(kContainerPath);
  HttpClient::Request request{.url = path.empty() ? Variable(kContainerUrl)
                                                  : "http://169.254.170.2" + path};
  // Allow plain HTTP only to loopback and the ECS or EKS agent, so secrets stay on this machine.
  const Url server = ServerOf(request.url);
  if (!server.has_tls() && !server.IsLocal() && server.host != "169.254.170.2" &&
      server.host != "169.254.170.23" && server.host != "fd00:ec2::23") {
    return MakeStatus(kUnauthenticated,
                      "{} must use HTTPS, loopback, or the address of the ECS or EKS agent",
                      path.empty() ? kContainerUrl : kContainerPath);
  }
  std::string token = Variable("AWS_CONTAINER_AUTHORIZATION_TOKEN");
  if (const std::string file = Variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); !file.empty()) {
    ASSIGN_OR_RETURN(const std::string text, ReadWholeFile(file));
    token = Trim(text);
  }
  if (!token.empty()) request.headers = {"Authorization: " + token};
  return JsonCredentials(SendWithoutProxy(request, token));
}

absl::StatusOr<Credentials> CredentialSource::FromInstance() const {
  if (absl::EqualsIgnoreCase(Variable("AWS_EC2_METADATA_DISABLED"), "true")) {
    return absl::UnauthenticatedError("disabled by AWS_EC2_METADATA_DISABLED");
  }
  std::string url(WithoutTrailingSlashes(Variable("AWS_EC2_METADATA_SERVICE_ENDPOINT")));
  const bool v6 =
      absl::EqualsIgnoreCase(Variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"), "IPv6");
  if (url.empty()) url = v6 ? "http://[fd00:ec2::254]" : "http://169.254.169.254";
  HttpClient::Request request{.method = "PUT",
                              .url = url + "/latest/api/token",
                              .headers = {"X-aws-ec2-metadata-token-ttl-seconds: 300"}};
  ASSIGN_OR_RETURN(const std::string token, SendWithoutProxy(request, ""));
  request = {.url = url + "/latest/meta-data/iam/security-credentials/",
             .headers = {"X-aws-ec2-metadata-token: " + token}};
  ASSIGN_OR_RETURN(const std::string role, SendWithoutProxy(request, token));
  request.url += role;
  return JsonCredentials(SendWithoutProxy(request, token));
}

absl::StatusOr<Credentials> CredentialSource::Cached(Fetch fetch, const std::string& failure) {
  if (const MutexLock lock(mutex_); absl::Now() < renew_at_) return role_;
  const absl::StatusOr<Credentials> fetched = (this->*fetch)();
  const MutexLock lock(mutex_);
  const absl::Time now = absl::Now();
  if (fetched.ok()) {
    role_ = *fetched;
  } else if (now >= role_.expires_at) {
    return MakeStatus(kUnauthenticated, "{}: {}", failure, Message(fetched.status()));
  }
  renew_at_ = now + (role_.expires_at - now) / 2;
  return role_;
}

}  // namespace kv::objects
