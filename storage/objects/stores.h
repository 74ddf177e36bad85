// The two ObjectStore implementations. Other modules use OpenObjectStore.
#pragma once

#include "storage/objects/object_store.h"

namespace kv::objects {

// `root` is an absolute path with a trailing slash. A write goes to NAME.RANDOM.tmp, which is
// synced and renamed, so several processes may write at once. Missing directories are created, and
// only the owner and group get access, subject to the umask.
std::unique_ptr<ObjectStore> NewFileStore(std::string root, const std::atomic<bool>* cancelled);

struct S3Location {
  std::string bucket;
  std::string prefix;  // The prefix is empty, or ends with a slash.
  std::string region;
  std::string bucket_url;  // Either https://bucket.host or https://host/bucket.
  std::string sts_url;
  Variables encryption;  // The headers that ask the server to encrypt a new object.
};
std::unique_ptr<ObjectStore> NewS3Store(S3Location location, const Variables& environment,
                                        const std::atomic<bool>* cancelled,
                                        const OutagePolicy& outages);

}  // namespace kv::objects
