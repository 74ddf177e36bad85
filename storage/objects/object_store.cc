// Errors in this file never quote the URL, because a wrong URL may contain a password.
#include "storage/objects/object_store.h"

#include "absl/strings/str_replace.h"
#include "base/status.h"
#include "storage/objects/aws.h"
#include "storage/objects/stores.h"

namespace kv {
namespace {

using objects::FirstVariable;
using objects::IsPlain;

constexpr std::string_view kS3Scheme = "s3://";
constexpr std::string_view kFileScheme = "file://";

// Returns `given` without a slash at its end. If it is empty, returns the endpoint of AWS.
absl::StatusOr<std::string> ServiceEndpoint(std::string given, const char* service,
                                            const std::string& region) {
  if (given.empty()) {
    return fmt::format("https://{}.{}.amazonaws.com{}", service, region,
                       region.starts_with("cn-") ? ".cn" : "");
  }
  given = WithoutTrailingSlashes(absl::StrReplaceAll(given, {{"%3A", ":"}, {"%2F", "/"}}));
  const bool is_http = given.starts_with("http://") || given.starts_with("https://");
  if (is_http && IsPlain(given, ":/.-_[]")) return given;
  return MakeStatus(absl::StatusCode::kInvalidArgument,
                    "the {} endpoint is not valid; write https://HOST[:PORT] or "
                    "http://HOST[:PORT], without credentials",
                    service);
}

// Returns the AWS_ variables together with the parameters of the query.
absl::StatusOr<Variables> S3Settings(std::string_view query, Variables settings) {
  std::erase_if(settings, [](const auto& item) { return !item.first.starts_with("AWS_"); });
  for (const std::string& item : Split(query, '&')) {
    if (item.empty()) continue;
    if (!item.starts_with("endpoint=") && !item.starts_with("region=") && item != "style=path" &&
        item != "style=host") {
      return absl::InvalidArgumentError(
          "the URL has an unknown parameter; use endpoint=URL, region=NAME, style=path or "
          "style=host");
    }
    settings[item.substr(0, item.find('='))] = item.substr(item.find('=') + 1);
  }
  for (const auto& [set, needed] : {std::pair{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"},
                                    {"AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"},
                                    {"AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"}}) {
    if (!FirstVariable(settings, {set}).empty() && FirstVariable(settings, {needed}).empty()) {
      return MakeStatus(absl::StatusCode::kInvalidArgument, "{} is set; set {} too", set, needed);
    }
  }
  return settings;
}

absl::StatusOr<objects::S3Location> ParseS3(std::string_view text, const Variables& environment) {
  if (text.find('@') != std::string::npos) {
    return absl::InvalidArgumentError(
        "the URL must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
  }
  std::string path(text.substr(0, text.find('?')));
  ASSIGN_OR_RETURN(Variables settings,
                   S3Settings(path == text ? "" : text.substr(path.size() + 1), environment));
  path.erase(path.find_last_not_of('/') + 1);
  bool valid = !path.empty();
  for (const auto& step : Split(path, '/'))
    valid &= IsPlain(step, "._-") && step != "." && step != "..";
  if (!valid) {
    return absl::InvalidArgumentError(
        "the bucket or prefix of the URL is not valid; write s3://BUCKET/PREFIX with letters, "
        "digits and \"/._-\", and name a server with ?endpoint=URL");
  }
  objects::S3Location at;
  at.bucket = path.substr(0, path.find('/'));
  at.prefix = (path + "/").substr(at.bucket.size() + 1);
  at.region = FirstVariable(settings, {"region", "AWS_REGION", "AWS_DEFAULT_REGION"});
  if (at.region.empty()) at.region = "us-east-1";
  if (!IsPlain(at.region, "._-")) {
    return absl::InvalidArgumentError("the region is not valid; give a name such as eu-west-1");
  }
  const auto s3 = FirstVariable(settings, {"endpoint", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"});
  const auto sts = FirstVariable(settings, {"AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"});
  ASSIGN_OR_RETURN(at.bucket_url, ServiceEndpoint(s3, "s3", at.region));
  ASSIGN_OR_RETURN(at.sts_url, ServiceEndpoint(sts, "sts", at.region));
  // The certificate of AWS does not cover a bucket with a dot in its name.
  const std::string& style = settings["style"];
  if (style == "host" || (style.empty() && s3.empty() && IsPlain(at.bucket, "-"))) {
    at.bucket_url.insert(at.bucket_url.find("//") + 2, at.bucket + ".");
  } else {
    at.bucket_url += "/" + at.bucket;
  }
  return at;
}

}  // namespace

bool IsObjectStoreUrl(std::string_view text) {
  return text.starts_with(kS3Scheme) || text.starts_with(kFileScheme);
}

absl::StatusOr<std::unique_ptr<ObjectStore>> OpenObjectStore(std::string_view url,
                                                             const Variables& environment,
                                                             const std::atomic<bool>* cancelled) {
  if (url.starts_with(kS3Scheme)) {
    ASSIGN_OR_RETURN(auto location, ParseS3(url.substr(kS3Scheme.size()), environment));
    return objects::NewS3Store(std::move(location), environment, cancelled);
  }
  if (!url.starts_with("file:///")) {
    return absl::InvalidArgumentError(
        "the URL is not valid; write s3://BUCKET/PREFIX or file:///ABSOLUTE/PATH");
  }
  std::string root(url.substr(kFileScheme.size()));
  root.erase(root.find_last_not_of('/') + 1);
  return objects::NewFileStore(root + "/", cancelled);
}

}  // namespace kv
