#include "storage/backup/sealing.h"

#include <catch2/catch_test_macros.hpp>

#include "tests/support/memory_store.h"

namespace kv::backup {
namespace {

constexpr size_t kBlock = size_t{1} << 20;

std::string Sealed(const Keyring& keys, std::string_view content, size_t piece_bytes = kBlock) {
  const auto next = [&] {
    std::string piece(content.substr(0, piece_bytes));
    content.remove_prefix(piece.size());
    return piece;
  };
  return test::ReadSource(keys.Seal("name", next)).value();
}

absl::StatusOr<std::string> Opened(const Keyring& keys, std::string_view sealed,
                                   size_t piece_bytes = kBlock, std::string_view name = "name") {
  const auto read = [&](const ObjectStore::Sink& sink) {
    for (size_t at = 0; at < sealed.size(); at += piece_bytes) {
      RETURN_IF_ERROR(sink(sealed.substr(at, piece_bytes)));
    }
    return absl::OkStatus();
  };
  std::string content;
  RETURN_IF_ERROR(keys.Open(name, "URL", read, [&content](std::string_view piece) {
    content += piece;
    return absl::OkStatus();
  }));
  return content;
}

TEST_CASE("sealed content of any size comes back, in pieces of any size") {
  const Keyring keys = Keyring::Parse(NewSecretKey()).value();
  std::string text;
  while (text.size() < 3 * kBlock) text += std::to_string(text.size());
  for (const size_t bytes : {size_t{0}, size_t{1}, kBlock - 1, kBlock, kBlock + 1, 2 * kBlock}) {
    for (const size_t piece : {size_t{999}, kBlock, 3 * kBlock}) {
      CAPTURE(bytes, piece);
      const std::string sealed = Sealed(keys, text.substr(0, bytes), piece);
      CHECK(sealed.size() == Keyring::SealedBytes(bytes));
      CHECK(sealed.find(text.substr(0, 16)) == std::string::npos);
      CHECK((Opened(keys, sealed, piece).value() == text.substr(0, bytes)));
    }
  }
}

TEST_CASE("any change of a sealed object is detected, also without a key") {
  for (const Keyring& keys : {Keyring(), Keyring::Parse(NewSecretKey()).value()}) {
    const auto is_corrupt = [&keys](const std::string& bytes, std::string_view name = "name") {
      const absl::Status status = Opened(keys, bytes, kBlock, name).status();
      return absl::IsDataLoss(status) && Message(status).starts_with("the object URL ");
    };
    const std::string small = Sealed(keys, "content");
    for (size_t at = 0; at < small.size(); ++at) {
      CAPTURE(at);
      std::string flipped = small;
      flipped[at] ^= 1;
      CHECK(is_corrupt(flipped));
      CHECK(is_corrupt(small.substr(0, at)));
    }
    CHECK(is_corrupt(small + "x"));
    CHECK(is_corrupt(small, "other name"));

    const std::string large = Sealed(keys, std::string(2 * kBlock, 'x'));
    const size_t block = Keyring::SealedBytes(kBlock) - Keyring::SealedBytes(0);
    const size_t header = Keyring::SealedBytes(0) - (block - kBlock);
    for (const std::string_view order : {"012", "0", "01", "02", "12", "102", "0012", "0122"}) {
      CAPTURE(order);
      std::string bytes = large.substr(0, header);
      for (const char c : order) {
        bytes += large.substr(header + static_cast<size_t>(c - '0') * block, block);
      }
      CHECK(is_corrupt(bytes) == (order != "012"));
    }
  }
}

TEST_CASE("the first key encrypts, all keys decrypt, and a missing key is no damage") {
  const std::string line = NewSecretKey();
  const Keyring old = Keyring::Parse(line).value();
  const Keyring both = Keyring::Parse(NewSecretKey() + line).value();
  CHECK(Opened(both, Sealed(old, "x")).value() == "x");
  CHECK(both.NameFor("hash") != old.NameFor("hash"));
  CHECK(Sealed(old, "x") != Sealed(old, "x"));
  for (const auto& [writer, reader] : {std::pair(both, old), {old, {}}, {{}, old}}) {
    const absl::Status status = Opened(reader, Sealed(writer, "x")).status();
    CHECK(NeedsOtherKey(status));
    CHECK_FALSE(absl::IsDataLoss(status));
  }
}

}  // namespace
}  // namespace kv::backup
