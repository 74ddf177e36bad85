// Recognizes the format of a stored value, and turns it into text for people. A pure function.
//
// Any bytes are safe as input. The text is UTF-8, has no ASCII control character but the newline,
// and is cut after about 4 MiB.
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
