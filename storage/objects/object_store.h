// An object store outside the cluster: either a directory (file://) or an S3 bucket (s3://).
//
// Object names are relative to the store's URL and consist of letters, digits and "/._-". Writes
// are atomic and visible to all later calls. A Put or Delete that fails may still have taken
// effect, or may do so later.
//
// Thread-safe. All functions block, and use a few MiB of memory regardless of the object's size.
// Errors give the object's URL, the reason and what to do, but never credentials. NotFound always
// means that the object doesn't exist. DataLoss is returned only if a callback returned it.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/status_tag.h"
#include "base/text.h"

namespace kv {

// Tags the error that Get returns if the object was archived, for example by an S3 lifecycle rule.
inline constexpr StatusTag kColdStorageTag{"kvd/cold-storage"};

class ObjectStore {
 public:
  // If a callback returns an error, the call stops and returns that error.
  using Source = std::function<absl::StatusOr<std::string>()>;  // An empty piece marks the end.
  using Sink = std::function<absl::Status(std::string_view piece)>;
  // Called by List with each name, relative to the listed folder. It may call the store, and
  // returns false to stop the listing.
  using Visit = std::function<absl::StatusOr<bool>(std::string_view name, uint64_t bytes)>;

  virtual ~ObjectStore() = default;

  // Creates or replaces the object, durably. A crash may leave an object NAME.*.tmp behind.
  virtual absl::Status Put(const std::string& name, const Source& source) = 0;
  virtual absl::Status Get(const std::string& name, const Sink& sink) = 0;
  virtual absl::Status Delete(const std::string& name) = 0;  // Succeeds if the object is missing.
  // Visits the names in `folder` that sort after `after`, in bytewise order. Folder names end with
  // a slash, and "" is the root. A missing folder is empty.
  virtual absl::Status List(const std::string& folder, const std::string& after,
                            const Visit& visit) = 0;
  virtual std::string UrlOf(std::string_view name) const = 0;  // The name "" gives the store's URL.
  // How long the caller must pause between two calls to Put with the same name.
  virtual absl::Duration OverwriteInterval() const { return absl::ZeroDuration(); }
};

// What a store does while its server is failing or overloaded. By default, calls fail within
// seconds, which suits a caller that reports the error and tries again later.
struct OutagePolicy {
  bool waits = false;  // Retry for a minute, because the caller would have to start over.
  std::function<void(std::string_view)> warn = {};  // If set, announces such a wait.
};

// Whether the text begins with s3:// or file://.
bool IsObjectStoreUrl(std::string_view text);

// Validates the URL and the AWS_ variables in `environment` (docs/operate/backup.md) without any
// I/O. Once `*cancelled` is true, calls on the store fail quickly. `cancelled` may be null.
absl::StatusOr<std::unique_ptr<ObjectStore>> OpenObjectStore(std::string_view url,
                                                             const Variables& environment,
                                                             const std::atomic<bool>* cancelled,
                                                             const OutagePolicy& outages = {});

}  // namespace kv
