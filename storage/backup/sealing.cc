#include "storage/backup/sealing.h"

#include <sodium.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "base/check.h"
#include "base/sha256.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv::backup {
namespace {

using StreamState = crypto_secretstream_xchacha20poly1305_state;

constexpr SecretKind kBackupSecret{.name = "backup", .command = "kvctl backup key", .keys_max = 64};
constexpr std::string_view kNoKey = "not-encrypted---";  // The key id of unencrypted objects.
constexpr std::string_view kSealKind = "kvd object";
constexpr size_t kNonceBytes = crypto_secretstream_xchacha20poly1305_HEADERBYTES;
constexpr size_t kSealHeaderBytes = kRecordHeadBytes + kNoKey.size() + 4 + kNonceBytes;
constexpr size_t kTagBytes = crypto_secretstream_xchacha20poly1305_ABYTES;
constexpr unsigned char kLastBlock = crypto_secretstream_xchacha20poly1305_TAG_FINAL;
constexpr size_t kBlockBytes = size_t{1} << 20;  // Plaintext per block. The last block is shorter.

const unsigned char* In(std::string_view bytes) {
  return reinterpret_cast<const unsigned char*>(bytes.data());
}
unsigned char* Out(std::string& bytes) { return reinterpret_cast<unsigned char*>(bytes.data()); }

// A separate subkey is derived for each purpose.
enum class KeyUse : uint64_t { kStream = 1, kNames = 2 };
std::string SubKey(const SecretKey& key, KeyUse use) {
  std::string derived(crypto_kdf_KEYBYTES, '\0');
  crypto_kdf_derive_from_key(Out(derived), derived.size(), static_cast<uint64_t>(use), "kvdbackp",
                             In(key.bytes));
  return derived;
}

constexpr StatusTag kOtherKeyTag{"kvd/other-key"};
absl::Status OtherKeyError(std::string_view url, std::string_view how) {
  return kOtherKeyTag.AddTo(
      MakeStatus(absl::StatusCode::kUnauthenticated, "the object {} {}", url, how));
}

}  // namespace

bool NeedsOtherKey(const absl::Status& status) { return kOtherKeyTag.IsOn(status); }

absl::Status CorruptObject(std::string_view url, std::string_view how) {
  return kCorruptObjectTag.AddTo(DataLoss("the object {} {}", url, how), std::string(url));
}

Keyring::Keyring() : keys_{{std::string(kNoKey), std::string(crypto_kdf_KEYBYTES, '\0')}} {
  KV_CHECK(sodium_init() >= 0, "cannot initialize libsodium");
}

absl::StatusOr<Keyring> Keyring::Parse(std::string_view text) {
  Keyring ring;
  ASSIGN_OR_RETURN(ring.keys_, ParseSecret(kBackupSecret, text));
  return ring;
}

absl::StatusOr<Keyring> Keyring::Read(rocksdb::Env* env, const std::string& path) {
  if (path.empty()) return Keyring();
  // Catch a user who passed the key instead of a path, so that the error below can't print the key.
  if (!FileExists(env, path).value_or(false) && path.find('/') == std::string::npos &&
      Parse(path).ok()) {
    return absl::InvalidArgumentError("expected the path of a key file, not the key itself");
  }
  constexpr size_t kFileBytesMax = 64 << 10;
  const absl::StatusOr<std::string> text = InputFile(env, path).Take(kFileBytesMax);
  absl::StatusOr<Keyring> ring = text.ok() ? Parse(*text) : text.status();
  if (ring.ok()) return ring;
  return InvalidArgument("cannot use the key file {}: {}", path, Message(ring.status()));
}

bool Keyring::encrypts() const { return id() != kNoKey; }

std::string Keyring::NameFor(std::string_view sha256) const {
  const std::string key = SubKey(keys_.front(), KeyUse::kNames);
  std::string name(crypto_generichash_BYTES_MIN, '\0');
  crypto_generichash(Out(name), name.size(), In(sha256), sha256.size(), In(key), key.size());
  return HexOf(name);
}

uint64_t Keyring::SealedBytes(uint64_t content_bytes) {
  return kSealHeaderBytes + content_bytes + (content_bytes / kBlockBytes + 1) * kTagBytes;
}

ObjectStore::Source Keyring::Seal(std::string name, ObjectStore::Source content) const {
  StreamState state;
  std::string nonce(kNonceBytes, '\0');
  crypto_secretstream_xchacha20poly1305_init_push(&state, Out(nonce),
                                                  In(SubKey(keys_.front(), KeyUse::kStream)));
  // The source returns the header first, then one encrypted block per call, and finally "".
  return [state, header = EncodeRecord({.kind = std::string(kSealKind), .body = id()}) + nonce,
          name = std::move(name), content = std::move(content), waiting = std::string(),
          ended = false]() mutable -> absl::StatusOr<std::string> {
    if (!header.empty()) return std::exchange(header, {});
    if (ended) return std::string();
    while (waiting.size() < kBlockBytes && !ended) {
      ASSIGN_OR_RETURN(const std::string piece, content());
      waiting += piece;
      ended = piece.empty();
    }
    const size_t bytes = std::min(waiting.size(), kBlockBytes);
    std::string block(bytes + kTagBytes, '\0');
    crypto_secretstream_xchacha20poly1305_push(&state, Out(block), nullptr, In(waiting), bytes,
                                               In(name), name.size(), ended ? kLastBlock : 0);
    waiting.erase(0, bytes);
    return block;
  };
}

absl::StatusOr<const SecretKey*> Keyring::Find(std::string_view header,
                                               std::string_view url) const {
  const absl::StatusOr<Record> record = DecodeRecord(header, kSealKind, url);
  if (!record.ok()) {
    return CorruptObject(
        url, "has an unknown header: it is corrupt, not a kvd object, or from a newer kvd release");
  }
  const auto key = std::ranges::find(keys_, record->body, &SecretKey::id);
  if (key != keys_.end()) return &*key;
  // If the object is unencrypted, getting here means that the keyring has a real key. Reject the
  // object, because anybody can forge an unencrypted one.
  if (record->body == kNoKey) {
    return OtherKeyError(url,
                         "is not encrypted, so it cannot be authenticated; if the cluster had no "
                         "key at the time, omit the key file");
  }
  return OtherKeyError(
      url,
      fmt::format("is encrypted with key {:016x}; {}",
                  ParseNumber<uint64_t>(record->body, 16).value_or(0),
                  encrypts() ? "the key file does not contain that key, so add it on a new line"
                             : "specify the key file that the cluster used"));
}

absl::Status Keyring::Open(std::string_view name, std::string_view url, const Reader& read,
                           const ObjectStore::Sink& content) const {
  std::optional<StreamState> state;
  std::string block;
  const auto open_block = [&](unsigned char expected_tag) {
    std::string plain(block.size() - kTagBytes, '\0');
    unsigned char tag = 0;
    if (crypto_secretstream_xchacha20poly1305_pull(&*state, Out(plain), nullptr, &tag, In(block),
                                                   block.size(), In(name), name.size()) != 0 ||
        tag != expected_tag) {
      return CorruptObject(url,
                           "is corrupt: it was modified, truncated, or copied from another name");
    }
    return content(plain);
  };
  const auto open_header = [&]() -> absl::Status {
    constexpr size_t kNonceAt = kSealHeaderBytes - kNonceBytes;
    ASSIGN_OR_RETURN(const SecretKey* key, Find(block.substr(0, kNonceAt), url));
    crypto_secretstream_xchacha20poly1305_init_pull(&state.emplace(), In(block) + kNonceAt,
                                                    In(SubKey(*key, KeyUse::kStream)));
    return absl::OkStatus();
  };
  // Collects the input in `block` and processes the header, then each full block. The last block is
  // always shorter, so it remains in `block` until the input ends.
  const auto take = [&](std::string_view piece) {
    while (true) {
      const size_t missing_bytes =
          (state ? kBlockBytes + kTagBytes : kSealHeaderBytes) - block.size();
      block += piece.substr(0, missing_bytes);
      if (piece.size() < missing_bytes) return absl::OkStatus();
      piece.remove_prefix(missing_bytes);
      RETURN_IF_ERROR(state ? open_block(/*expected_tag=*/0) : open_header());
      block.clear();
    }
  };
  RETURN_IF_ERROR(read(take));
  if (!state || block.size() < kTagBytes) return CorruptObject(url, "is truncated");
  return open_block(kLastBlock);
}

}  // namespace kv::backup
