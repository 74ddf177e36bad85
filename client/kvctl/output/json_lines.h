// The default file format of `kvctl import` and `kvctl export`. Each line is a JSON object for one
// key, with etcd's field names and with the key and value in base64:
//
//   {"key":"Zm9v","create_revision":5,"mod_revision":5,"version":1,"value":"YmFy"}
//
// A key that expires also has "lease", and "ttl_seconds" with the time that it had left.
#pragma once

#include <cstdint>
#include <cstdio>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "proto/etcd/kv.pb.h"

namespace kv::kvctl {

struct ImportedPair {
  std::string key;
  std::string value;
  bool has_lease = false;
  std::optional<int64_t> ttl_seconds = {};  // 0 if the key had expired when it was exported.
  int64_t mod_revision = 0;                 // 0 if the line has none.
  bool omits_value = false;
};

// Parses one line that isn't blank. Only a line with revisions or a version may omit its value,
// which is then empty. The error message describes the problem, but does not contain the line
// number.
absl::StatusOr<ImportedPair> ParseLine(std::string_view line);
bool IsBlankLine(std::string_view line);

// Returns a line that ends with a newline. `ttl_seconds` is as in ImportedPair.
std::string FormatLine(const mvccpb::KeyValue& pair, std::optional<int64_t> ttl_seconds = {});

// Reads a file line by line. Does not close the file.
class LineReader {
 public:
  static constexpr size_t kLineBytesMax = 32 << 20;

  explicit LineReader(std::FILE* file) : file_(file) {}

  // Returns the next line, without its newline. Fails with OutOfRange at the end of the file,
  // InvalidArgument if the line is too long, and DataLoss if the file cannot be read.
  absl::StatusOr<std::string> Next();
  uint64_t lines() const { return lines_; }  // Lines read so far.
  uint64_t bytes() const { return bytes_; }  // Bytes read so far.

 private:
  std::FILE* const file_;
  uint64_t lines_ = 0;
  uint64_t bytes_ = 0;
};

}  // namespace kv::kvctl
