// A store of named objects outside the cluster: a directory (file://) or a bucket of S3 (s3://).
//
// Names are relative to the store's URL. They consist of letters, digits and "/._-". An object
// appears completely or not at all, and every later call sees it. After an error, a Put or Delete
// may have had its effect, or may still have it later.
//
// Thread-safe. All functions block, and hold a few MiB however large the object is. An error names
// the object's URL, the reason and the next step, but never a credential. NotFound means only that
// the object does not exist. No error is DataLoss, unless a callback has returned it.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/status_tag.h"
#include "base/text.h"

namespace kv {

// Marks the error of a Get whose object was archived, for example by a lifecycle rule.
inline constexpr StatusTag kColdStorageTag{"kvd/cold-storage"};

class ObjectStore {
 public:
  // An error of a callback ends the call, which returns that error.
  using Source = std::function<absl::StatusOr<std::string>()>;  // An empty piece marks the end.
  using Sink = std::function<absl::Status(std::string_view piece)>;
  // `name` is relative to the listed folder. A visitor may use the store. It returns false to stop.
  using Visit = std::function<absl::StatusOr<bool>(std::string_view name, uint64_t bytes)>;

  virtual ~ObjectStore() = default;

  // Creates or replaces the object, durably. A crash may leave an object NAME.*.tmp behind.
  virtual absl::Status Put(const std::string& name, const Source& source) = 0;
  virtual absl::Status Get(const std::string& name, const Sink& sink) = 0;
  virtual absl::Status Delete(const std::string& name) = 0;  // Succeeds if the object is missing.
  // Visits the names in `folder` that sort after `after`, in bytewise order. The name of a folder
  // ends with a slash; "" is the top. A missing folder is empty.
  virtual absl::Status List(const std::string& folder, const std::string& after,
                            const Visit& visit) = 0;
  virtual std::string UrlOf(std::string_view name) const = 0;  // The name "" gives the store's URL.
};

// Whether the text begins with s3:// or file://.
bool IsObjectStoreUrl(std::string_view text);

// Checks the URL and the AWS_ variables of `environment` (README.md), but uses neither the disk nor
// the network. Once `*cancelled` is true, calls fail quickly. `cancelled` may be null.
absl::StatusOr<std::unique_ptr<ObjectStore>> OpenObjectStore(std::string_view url,
                                                             const Variables& environment,
                                                             const std::atomic<bool>* cancelled);

}  // namespace kv
