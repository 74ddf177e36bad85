// Encrypts and authenticates the objects of an archive with libsodium's secret stream.
//
// A sealed object is bound to its name. A reader detects any change, also a cut, a new order of its
// blocks, or a copy under another name. Without a key file, objects are sealed with a key that
// everybody knows. That detects damage, but hides nothing. Format: README.md.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/secret_key.h"
#include "storage/objects/object_store.h"

namespace rocksdb {
class Env;
}

namespace kv::backup {

// The keys of a key file. The first one encrypts, and all decrypt. Thread-safe.
class Keyring {
 public:
  Keyring();  // No encryption.
  static absl::StatusOr<Keyring> Parse(std::string_view text);
  static absl::StatusOr<Keyring> Read(rocksdb::Env* env, const std::string& path);  // "": no key.

  bool encrypts() const;
  const std::string& id() const { return keys_.front().id; }  // Not confidential.
  // A name for content with this SHA-256, which reveals nothing about it: 32 hexadecimal digits.
  std::string NameFor(std::string_view sha256) const;

  ObjectStore::Source Seal(std::string name, ObjectStore::Source content) const;
  static uint64_t SealedBytes(uint64_t content_bytes);

  // Calls `read` to get the sealed object, and passes only authentic pieces to `content`. They are
  // complete only if the result is OK. Errors name `url`. DataLoss: the object is damaged.
  // See also NeedsOtherKey.
  using Reader = std::function<absl::Status(const ObjectStore::Sink&)>;
  absl::Status Open(std::string_view name, std::string_view url, const Reader& read,
                    const ObjectStore::Sink& content) const;

 private:
  absl::StatusOr<const SecretKey*> Find(std::string_view header, std::string_view url) const;

  std::vector<SecretKey> keys_;  // Not empty.
};

// Whether Open has failed because the object was not sealed with a key of the ring.
bool NeedsOtherKey(const absl::Status& status);
// The same, or the object is damaged. So another try would fail too.
inline bool IsUnreadable(const absl::Status& status) {
  return absl::IsDataLoss(status) || NeedsOtherKey(status);
}
// DataLoss. `how` continues the sentence "the object URL …".
absl::Status DamagedObject(std::string_view url, std::string_view how);

}  // namespace kv::backup
