// Conversions to and from gRPC's deadlines and buffers.
#pragma once

#include <grpcpp/support/byte_buffer.h>

#include <chrono>
#include <string>

#include "absl/time/time.h"

namespace kv::client {

using Clock = std::chrono::steady_clock;

// Limits `duration` to between zero and a year, so that adding it to a time point can't overflow.
std::chrono::nanoseconds Clamp(absl::Duration duration);
std::chrono::system_clock::time_point WallTime(Clock::time_point when);

grpc::Slice ToSlice(std::string bytes);  // Takes over the string's memory.
grpc::ByteBuffer ToBuffer(std::string bytes);
std::string ToString(const grpc::ByteBuffer& buffer);

}  // namespace kv::client
