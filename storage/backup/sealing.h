// Encrypts and authenticates the objects of a backup with libsodium's secret stream.
//
// A sealed (encrypted and authenticated) object is bound to its name, so a reader detects any
// change, including truncation, reordering and renaming. Without a key file, objects are sealed
// with a well-known key, which detects corruption but hides nothing. See README.md for the format.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/secret_key.h"
#include "base/status_tag.h"
#include "storage/objects/object_store.h"

namespace rocksdb {
class Env;
}

namespace kv::backup {

// The value of --backup-key-file, or of kvctl's --key-file, that means "no encryption".
inline constexpr std::string_view kNoKeyFile = "none";

// The keys from a key file. The first key encrypts, and any of them can decrypt. Thread-safe.
class Keyring {
 public:
  Keyring();  // Makes a keyring that does not encrypt.
  static absl::StatusOr<Keyring> Parse(std::string_view text);
  // If `path` is empty, the keyring does not encrypt.
  static absl::StatusOr<Keyring> Read(rocksdb::Env* env, const std::string& path);

  bool encrypts() const;
  const std::string& id() const { return keys_.front().id; }  // The id is not confidential.
  // Returns an object name of 32 hex digits. It is a keyed hash, so it does not reveal `sha256`.
  std::string NameFor(std::string_view sha256) const;

  ObjectStore::Source Seal(std::string name, ObjectStore::Source content) const;
  static uint64_t SealedBytes(uint64_t content_bytes);

  // Open decrypts the object that `read` supplies, and passes each authenticated block to
  // `content`. The content is complete only if Open returns OK. Corruption yields DataLoss, and a
  // missing key yields an error that NeedsOtherKey recognizes. `url` is used only in errors.
  using Reader = std::function<absl::Status(const ObjectStore::Sink&)>;
  absl::Status Open(std::string_view name, std::string_view url, const Reader& read,
                    const ObjectStore::Sink& content) const;

 private:
  absl::StatusOr<const SecretKey*> Find(std::string_view header, std::string_view url) const;

  std::vector<SecretKey> keys_;  // There is always at least one key.
};

// Whether Open failed because the object was sealed with a key that is not in the keyring.
bool NeedsOtherKey(const absl::Status& status);
// Whether the object is corrupt or needs another key, so that a retry would fail too.
inline bool IsUnreadable(const absl::Status& status) {
  return absl::IsDataLoss(status) || NeedsOtherKey(status);
}
inline constexpr StatusTag kCorruptObjectTag{"kvd/damaged-object"};  // Carries the object URL.
// Returns a DataLoss error with kCorruptObjectTag and the message "the object <url> <how>".
absl::Status CorruptObject(std::string_view url, std::string_view how);

}  // namespace kv::backup
