// Detects the format of a stored value and converts it to human-readable text.
//
// The input may be arbitrary bytes. The output is UTF-8, contains no ASCII control characters
// except newlines, and is truncated at about 4 MiB.
#pragma once

#include <string>
#include <string_view>

#include "proto/kvd/v1/browse.pb.h"

namespace kv {

struct DecodedValue {
  kvd::v1::ValueResponse::Format format = kvd::v1::ValueResponse::BINARY;
  std::string text = {};  // Empty unless the format is JSON or KUBERNETES.
};
DecodedValue DecodeValue(std::string_view value);

}  // namespace kv
