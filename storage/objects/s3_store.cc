#include <map>
#include <pugixml.hpp>

#include "absl/strings/str_replace.h"
#include "base/status.h"
#include "storage/objects/aws.h"
#include "storage/objects/stores.h"

namespace kv::objects {
namespace {

constexpr size_t kPartBytes = size_t{8} << 20;  // S3 allows 10,000 parts, so 78 GiB per object.
constexpr absl::Duration kStallTimeout = absl::Seconds(12);
constexpr absl::Duration kCompletionTimeout = absl::Seconds(60);  // For CompleteMultipartUpload.
// Cloudflare R2 and Google Cloud Storage allow one write per second to an object.
constexpr absl::Duration kOverwriteInterval = absl::Seconds(1);

// Returns the next part of a multipart upload. All parts but the last have kPartBytes, because some
// servers require equal sizes. `surplus` carries the excess bytes over to the next call.
absl::StatusOr<std::string> NextPart(const ObjectStore::Source& source, std::string& surplus) {
  std::string part = std::exchange(surplus, {});
  while (part.size() < kPartBytes) {
    ASSIGN_OR_RETURN(const std::string piece, source());
    if (piece.empty()) return part;
    part += piece;
  }
  surplus = part.substr(kPartBytes);
  part.resize(kPartBytes);
  return part;
}

// Whether the request uploads a whole object, as opposed to one part.
bool IsSimplePut(const HttpClient::Request& request) {
  return request.method == "PUT" && request.url.find('?') == std::string::npos;
}

class S3Store final : public ObjectStore {
 public:
  S3Store(S3Location location, const Variables& environment, const std::atomic<bool>* cancelled,
          const OutagePolicy& outages)
      : location_(std::move(location)),
        ca_file_(FirstVariable(environment, {"AWS_CA_BUNDLE"})),
        proxy_(ProxyFor(location_.bucket_url, environment)),
        cancelled_(cancelled),
        http_({.ca_file = ca_file_,
               .timeout = absl::Minutes(15),
               .response_bytes_max = kPartBytes,
               .cancelled = cancelled,
               .reuse_connections = true,
               .proxy = proxy_}),
        retrier_(outages, cancelled),
        credentials_(environment, location_.sts_url, cancelled, outages) {}

  absl::Status Put(const std::string& name, const Source& source) override {
    std::string surplus;
    ASSIGN_OR_RETURN(std::string part, NextPart(source, surplus));
    if (part.size() < kPartBytes) {
      return Call("write", name, {.method = "PUT", .url = HttpUrl(name), .body = std::move(part)})
          .status();
    }
    ASSIGN_OR_RETURN(const Response begun,
                     Call("write", name, {.method = "POST", .url = HttpUrl(name) + "?uploads="}));
    const std::string id =
        PercentEncode(XmlText(begun.body, "InitiateMultipartUploadResult/UploadId"));
    if (id.empty()) return Malformed("write", name);
    absl::Status status =
        PutParts(name, id, std::move(part), [&] { return NextPart(source, surplus); });
    if (!status.ok()) Abort(name, id);
    return status;
  }

  // Reads in ranges, so that retries are cheap and a slow sink doesn't hold a request open.
  absl::Status Get(const std::string& name, const Sink& sink) override {
    std::string version;
    uint64_t offset = 0;
    while (true) {
      const std::string wanted = fmt::format("Range: bytes={}-{}", offset, offset + kPartBytes - 1);
      ASSIGN_OR_RETURN(Response got,
                       Call("read", name, {.url = HttpUrl(name), .headers = {wanted}}));
      if (offset == 0) {
        if (got.code == 416 || got.body.empty()) return absl::OkStatus();  // The object is empty.
        // 200 instead of 206 means that the server sent the whole object.
        if (got.code == 200) return sink(got.body);
        version = got.headers["etag"];
      } else if (got.headers["etag"] != version) {
        return Failed(
            "read", name,
            absl::UnavailableError("the object was replaced during the download; try again"));
      }
      const std::string_view range = got.headers["content-range"];
      const std::string expected =
          fmt::format("bytes {}-{}/", offset, offset + got.body.size() - 1);
      if (got.body.empty() || !range.starts_with(expected)) return Malformed("read", name);
      const auto total = ParseNumber<uint64_t>(range.substr(expected.size()));
      if (!total) return Malformed("read", name);
      RETURN_IF_ERROR(sink(got.body));
      offset += got.body.size();
      if (offset >= *total) return absl::OkStatus();
    }
  }

  absl::Status Delete(const std::string& name) override {
    const auto response = Call("delete", name, {.method = "DELETE", .url = HttpUrl(name)});
    return absl::IsNotFound(response.status()) ? absl::OkStatus() : response.status();
  }

  absl::Status List(const std::string& folder, const std::string& after,
                    const Visit& visit) override {
    const std::string prefix = location_.prefix + folder;
    std::string token;
    while (true) {
      const std::string url = fmt::format(
          "{}/?{}delimiter=%2F&list-type=2&prefix={}{}", location_.bucket_url,
          token.empty() ? "" : "continuation-token=" + PercentEncode(token) + "&",
          PercentEncode(prefix),
          after.empty() || !token.empty() ? "" : "&start-after=" + PercentEncode(prefix + after));
      ASSIGN_OR_RETURN(const Response got, Call("list", folder, {.url = url}));
      pugi::xml_document xml;
      if (!xml.load_string(got.body.c_str())) return Malformed("list", folder);
      const pugi::xml_node page = xml.child("ListBucketResult");
      if (!page) return Malformed("list", folder);
      std::map<std::string_view, uint64_t> keys;
      for (const auto& item : page.children("CommonPrefixes")) keys[item.child_value("Prefix")] = 0;
      for (const auto& item : page.children("Contents")) {
        keys[item.child_value("Key")] = item.child("Size").text().as_ullong();
      }
      for (const auto& [key, bytes] : keys) {
        if (!key.starts_with(prefix)) return Malformed("list", folder);
        const std::string_view name = key.substr(prefix.size());
        if (name <= after) continue;  // Skip the listed folder itself, and a folder named `after`.
        ASSIGN_OR_RETURN(const bool more, visit(name, bytes));
        if (!more) return absl::OkStatus();
      }
      if (!page.child("IsTruncated").text().as_bool()) return absl::OkStatus();
      const std::string_view next = page.child_value("NextContinuationToken");
      if (next.empty() || next == token) return Malformed("list", folder);
      token = next;
    }
  }

  std::string UrlOf(std::string_view name) const override {
    std::string url = fmt::format("s3://{}/{}{}", location_.bucket, location_.prefix, name);
    if (name.empty()) url.pop_back();
    return url;
  }

  absl::Duration OverwriteInterval() const override { return kOverwriteInterval; }

 private:
  using Request = HttpClient::Request;
  using Response = HttpClient::Response;

  std::string HttpUrl(const std::string& name) const {
    std::string url = location_.bucket_url;
    for (const auto& step : Split(location_.prefix + name, '/')) url += "/" + PercentEncode(step);
    return url;
  }

  absl::Status Failed(const char* verb, const std::string& name, const absl::Status& why) const {
    return Annotate(why, "cannot {} {}: {}", verb, UrlOf(name), Message(why));
  }

  absl::Status Malformed(const char* verb, const std::string& name) const {
    return Failed(verb, name,
                  absl::UnavailableError(
                      "not a valid S3 response; check the endpoint and the addressing style"));
  }

  absl::StatusOr<Credentials> Sign(Request& request) {
    ASSIGN_OR_RETURN(Credentials keys, credentials_.Get());
    // Send the encryption headers only when creating an object. S3 rejects them in other requests.
    const bool creates = request.url.ends_with("?uploads=") || IsSimplePut(request);
    SignForS3(request, keys, location_.region, creates ? location_.encryption : Variables());
    return keys;
  }

  absl::StatusOr<Response> Call(const char* verb, const std::string& name, Request request,
                                absl::Duration stall_timeout = kStallTimeout) {
    request.stall_timeout = stall_timeout;
    const auto keys = Sign(request);
    if (!keys.ok()) return Failed(verb, name, keys.status());
    // A write that seems to have failed may have taken effect, so its retry is an overwrite.
    const bool stores_object = request.method == "POST" || IsSimplePut(request);
    auto response = CallAws(http_, request, *keys, retrier_,
                            stores_object ? kOverwriteInterval : absl::ZeroDuration());
    if (response.ok()) return response;
    if (absl::IsUnauthenticated(response.status())) credentials_.Invalidate();
    return Failed(verb, name, response.status());
  }

  absl::Status PutParts(const std::string& name, const std::string& id, std::string part,
                        const Source& next) {
    std::string list = "<CompleteMultipartUpload>";
    for (int number = 1; !part.empty(); ++number) {
      const bool last = part.size() < kPartBytes;
      const std::string url =
          fmt::format("{}?partNumber={}&uploadId={}", HttpUrl(name), number, id);
      ASSIGN_OR_RETURN(
          Response stored,
          Call("write", name, {.method = "PUT", .url = url, .body = std::exchange(part, {})}));
      list +=
          fmt::format("<Part><PartNumber>{}</PartNumber><ETag>{}</ETag></Part>", number,
                      absl::StrReplaceAll(stored.headers["etag"], {{"&", "&amp;"}, {"<", "&lt;"}}));
      if (last) break;
      ASSIGN_OR_RETURN(part, next());
    }
    list += "</CompleteMultipartUpload>";
    const Request request{.method = "POST", .url = HttpUrl(name) + "?uploadId=" + id, .body = list};
    ASSIGN_OR_RETURN(const Response done, Call("write", name, request, kCompletionTimeout));
    pugi::xml_document xml;
    const bool complete =
        xml.load_string(done.body.c_str()) && xml.child("CompleteMultipartUploadResult");
    return complete ? absl::OkStatus() : Malformed("write", name);
  }

  // Aborts a multipart upload, even after cancellation, because orphaned parts take up space
  // without appearing in listings. A crash or outage can still leave parts, which the bucket's
  // lifecycle rules must remove.
  void Abort(const std::string& name, const std::string& id) {
    Request request{.method = "DELETE", .url = HttpUrl(name) + "?uploadId=" + id};
    if (!Sign(request).ok()) return;
    const absl::Duration timeout = absl::Seconds(cancelled_ != nullptr && *cancelled_ ? 0.5 : 2);
    HttpClient({.ca_file = ca_file_, .timeout = timeout, .proxy = proxy_})
        .Send(request)
        .IgnoreError();
  }

  const S3Location location_;
  const std::string ca_file_;
  const HttpClient::Proxy proxy_;
  const std::atomic<bool>* const cancelled_;
  const HttpClient http_;
  Retrier retrier_;
  CredentialSource credentials_;
};

}  // namespace

std::unique_ptr<ObjectStore> NewS3Store(S3Location location, const Variables& environment,
                                        const std::atomic<bool>* cancelled,
                                        const OutagePolicy& outages) {
  return std::make_unique<S3Store>(std::move(location), environment, cancelled, outages);
}

}  // namespace kv::objects
