// Errors in this file never quote the URL, because a wrong URL may contain a password.
#include "storage/objects/object_store.h"

#include <algorithm>

#include "absl/strings/ascii.h"
#include "base/status.h"
#include "storage/objects/aws.h"
#include "storage/objects/stores.h"

namespace kv {
namespace {

using objects::FirstVariable;
using objects::IsPlain;

constexpr std::string_view kS3Scheme = "s3://";
constexpr std::string_view kFileScheme = "file://";

std::string PercentDecode(std::string text) {
  for (size_t i = 0; i + 2 < text.size(); ++i) {
    const auto byte = ParseNumber<uint8_t>(text.substr(i + 1, 2), 16);
    if (text[i] == '%' && byte) text.replace(i, 3, 1, static_cast<char>(*byte));
  }
  return text;
}

// Normalizes the endpoint URL `given` to SigV4's canonical form, without a trailing slash. If
// `given` is empty, returns the AWS endpoint for the service and region.
absl::StatusOr<std::string> ServiceEndpoint(const std::string& given, const char* service,
                                            const std::string& region) {
  if (given.empty()) {
    return fmt::format("https://{}.{}.amazonaws.com{}", service, region,
                       region.starts_with("cn-") ? ".cn" : "");
  }
  const std::vector<std::string> parts = Split(WithoutTrailingSlashes(given), '/');
  // Accept only SCHEME://HOST[:PORT][/PATH], without credentials, a query or a fragment.
  if (parts.size() > 2 && parts[1].empty() && IsPlain(parts[2], ":.-_[]") &&
      given.find_first_of("?#@") == std::string::npos) {
    std::string url = absl::AsciiStrToLower(parts[0] + "//" + parts[2]);
    const bool tls = url.starts_with("https://");
    if (url.ends_with(tls ? ":443" : ":80")) url.erase(url.rfind(':'));
    for (size_t i = 3; i < parts.size(); ++i) {
      url += "/" + objects::PercentEncode(PercentDecode(parts[i]));
    }
    if (tls || url.starts_with("http://")) return url;
  }
  return InvalidArgument(
      "the {} endpoint is not valid; use https://HOST[:PORT][/PATH] or http://HOST[:PORT][/PATH], "
      "without credentials",
      service);
}

// Validates the URL's query parameters, and merges them with the AWS_* environment variables in
// `settings`. All other variables are dropped.
absl::StatusOr<Variables> S3Settings(std::string_view query, Variables settings) {
  std::erase_if(settings, [](const auto& item) { return !item.first.starts_with("AWS_"); });
  for (const std::string& item : Split(query, '&')) {
    if (item.empty()) continue;
    const auto begins = [&item](const char* name) { return item.starts_with(name); };
    const auto names = {"endpoint=", "region=", "prefix=", "sse=", "sse-kms-key-id="};
    if (std::ranges::none_of(names, begins) && item != "style=path" && item != "style=host") {
      return absl::InvalidArgumentError(
          "the URL has an unknown parameter; use endpoint=URL, region=NAME, style=path, "
          "style=host, prefix=PREFIX, sse=METHOD or sse-kms-key-id=KEY");
    }
    settings[item.substr(0, item.find('='))] = PercentDecode(item.substr(item.find('=') + 1));
  }
  for (const auto& [set, needed] : {std::pair{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"},
                                    {"AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"},
                                    {"AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"}}) {
    if (!FirstVariable(settings, {set}).empty() && FirstVariable(settings, {needed}).empty()) {
      return InvalidArgument("{} is set but {} is not", set, needed);
    }
  }
  return settings;
}

absl::StatusOr<Variables> EncryptionHeaders(Variables& settings) {
  const bool has_key = settings.contains("sse-kms-key-id");
  if (!has_key && !settings.contains("sse")) return Variables();
  const std::string &method = settings["sse"], &key = settings["sse-kms-key-id"];
  const bool kms = method == "aws:kms" || method == "aws:kms:dsse";
  Variables headers = {{"x-amz-server-side-encryption", method}};
  if (has_key) headers["x-amz-server-side-encryption-aws-kms-key-id"] = key;
  if (has_key && kms && IsPlain(key, ":/._-")) return headers;
  if (!has_key && (kms || method == "AES256")) return headers;
  return absl::InvalidArgumentError(
      "the URL's encryption setting is not valid; use sse=AES256, sse=aws:kms or sse=aws:kms:dsse. "
      "Only the last two take sse-kms-key-id, with an ID, an alias or an ARN");
}

absl::StatusOr<objects::S3Location> ParseS3(std::string_view text, const Variables& environment) {
  std::string path(text.substr(0, text.find('?')));
  objects::S3Location location;
  location.bucket = path.substr(0, path.find('/'));
  const bool has_bucket =
      IsPlain(location.bucket, "._-") && location.bucket != "." && location.bucket != "..";
  // Reject USER:PASSWORD@. After a valid bucket name, an '@' is allowed in the path, but not in the
  // query.
  if (text.find('@', has_bucket ? path.size() : 0) != std::string::npos) {
    return absl::InvalidArgumentError(
        "the URL must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
  }
  ASSIGN_OR_RETURN(Variables settings,
                   S3Settings(path == text ? "" : text.substr(path.size() + 1), environment));
  path = fmt::format("{}/{}", WithoutTrailingSlashes(path), settings["prefix"]);
  path.erase(path.find_last_not_of('/') + 1);
  // Reject control characters, because the XML of a ListObjects response cannot contain them.
  const auto control = [](char c) { return absl::ascii_iscntrl(static_cast<uint8_t>(c)); };
  if (!has_bucket || Utf8Bytes(path) < path.size() || std::ranges::any_of(path, control)) {
    return absl::InvalidArgumentError(
        "the URL's bucket or prefix is not valid; use s3://BUCKET/PREFIX in UTF-8 without control "
        "characters, and specify a server with ?endpoint=URL");
  }
  ASSIGN_OR_RETURN(location.encryption, EncryptionHeaders(settings));
  location.prefix = (path + "/").substr(location.bucket.size() + 1);
  location.region = FirstVariable(settings, {"region", "AWS_REGION", "AWS_DEFAULT_REGION"});
  if (location.region.empty()) location.region = "us-east-1";
  if (!IsPlain(location.region, "._-")) {
    return absl::InvalidArgumentError("the region is not valid; use a name such as eu-west-1");
  }
  const auto s3 = FirstVariable(settings, {"endpoint", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"});
  const auto sts = FirstVariable(settings, {"AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"});
  ASSIGN_OR_RETURN(location.bucket_url, ServiceEndpoint(s3, "s3", location.region));
  ASSIGN_OR_RETURN(location.sts_url, ServiceEndpoint(sts, "sts", location.region));
  // Default to the virtual-hosted style only if the bucket name is a single DNS label, because
  // AWS's wildcard certificate doesn't match other names.
  const bool is_label =
      IsPlain(location.bucket, "-") && location.bucket == absl::AsciiStrToLower(location.bucket);
  const std::string& style = settings["style"];
  if (style == "host" || (style.empty() && s3.empty() && is_label)) {
    location.bucket_url.insert(location.bucket_url.find("//") + 2, location.bucket + ".");
  } else {
    location.bucket_url += "/" + location.bucket;
  }
  return location;
}

}  // namespace

bool IsObjectStoreUrl(std::string_view text) {
  return text.starts_with(kS3Scheme) || text.starts_with(kFileScheme);
}

absl::StatusOr<std::unique_ptr<ObjectStore>> OpenObjectStore(std::string_view url,
                                                             const Variables& environment,
                                                             const std::atomic<bool>* cancelled,
                                                             const OutagePolicy& outages) {
  if (url.starts_with(kS3Scheme)) {
    ASSIGN_OR_RETURN(auto location, ParseS3(url.substr(kS3Scheme.size()), environment));
    return objects::NewS3Store(std::move(location), environment, cancelled, outages);
  }
  if (!url.starts_with("file:///")) {
    return absl::InvalidArgumentError(
        "the URL is not valid; use s3://BUCKET/PREFIX or file:///ABSOLUTE/PATH");
  }
  std::string root(url.substr(kFileScheme.size()));
  root.erase(root.find_last_not_of('/') + 1);
  return objects::NewFileStore(root + "/", cancelled);
}

}  // namespace kv
