// Encodes protobuf fields straight from their source, for the few messages that every request has.
//
// The output is identical to that of the generated classes, but needs no message objects and copies
// each value only once. A message is a function `write_fields(auto& out)`. It runs twice: to
// measure the fields, and then to write them.
#pragma once

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <algorithm>
#include <concepts>
#include <cstdint>
#include <string>
#include <string_view>

namespace kv::wire {

using Format = google::protobuf::internal::WireFormatLite;

struct Counter {
  size_t bytes = 0;
  void Varint(uint64_t value) { bytes += Format::UInt64Size(value); }
  void Raw(std::string_view part) { bytes += part.size(); }
};

struct Writer {
  char* next;
  void Varint(uint64_t value) {
    next = reinterpret_cast<char*>(google::protobuf::io::CodedOutputStream::WriteVarint64ToArray(
        value, reinterpret_cast<uint8_t*>(next)));
  }
  void Raw(std::string_view part) { next = std::ranges::copy(part, next).out; }
};

size_t SizeOf(const auto& write_fields) {
  Counter counter;
  write_fields(counter);
  return counter.bytes;
}

// Writes a field that is declared `optional`, and so is present even if it is 0.
void WritePresentInteger(auto& out, int field, std::integral auto value) {
  out.Varint(Format::MakeTag(field, Format::WIRETYPE_VARINT));
  out.Varint(static_cast<uint64_t>(value));
}

void WriteInteger(auto& out, int field, std::integral auto value) {
  if (value != 0) WritePresentInteger(out, field, value);
}

void WriteLength(auto& out, int field, size_t length) {
  out.Varint(Format::MakeTag(field, Format::WIRETYPE_LENGTH_DELIMITED));
  out.Varint(length);
}

void WriteBytes(auto& out, int field, std::string_view value) {
  if (value.empty()) return;
  WriteLength(out, field, value.size());
  out.Raw(value);
}

void WriteMessage(auto& out, int field, const auto& write_fields) {
  WriteLength(out, field, SizeOf(write_fields));
  write_fields(out);
}

// Appends the fields to an encoded message.
void Append(std::string& message, const auto& write_fields) {
  const size_t before = message.size();
  const size_t after = before + SizeOf(write_fields);
  message.resize_and_overwrite(after, [&](char* bytes, size_t) {
    Writer out{bytes + before};
    write_fields(out);
    return after;
  });
}

}  // namespace kv::wire
