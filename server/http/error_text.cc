#include "server/http/error_text.h"

#include <spdlog/spdlog.h>

#include <atomic>
#include <bit>
#include <cstdint>

#include "base/status.h"
#include "storage/disk_error.h"

namespace kv::api {

std::string_view TextForClients(const absl::Status& status) {
  if (!IsDiskError(status)) return Message(status);
  // Clients repeat requests, so log the 1st, 2nd, 4th, 8th … error.
  static std::atomic<uint64_t> errors = 0;
  const uint64_t number = ++errors;
  if (std::has_single_bit(number)) {
    spdlog::error("disk error {} in requests of clients: {}", number, Message(status));
  }
  return "this member has an error of its disk; see its log";
}

}  // namespace kv::api
