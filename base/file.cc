#include "base/file.h"

#include <fcntl.h>
#include <unistd.h>

#include <array>
#include <cerrno>

#include "base/descriptor.h"
#include "base/status.h"

namespace kv {

absl::StatusOr<std::string> ReadWholeFile(const std::string& path) {
  constexpr size_t kMebibytesMax = 64;
  const std::string failure = "cannot read " + path;
  const Descriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NOCTTY));
  if (file.get() < 0) return absl::ErrnoToStatus(errno, failure);
  std::string content;
  std::array<char, 4096> buffer{};
  while (content.size() <= kMebibytesMax << 20) {
    const ssize_t count = read(file.get(), buffer.data(), buffer.size());
    if (count == 0) return content;
    if (count < 0 && errno != EINTR) return absl::ErrnoToStatus(errno, failure);
    if (count > 0) content.append(buffer.data(), static_cast<size_t>(count));
  }
  return ResourceExhausted("{}: file is larger than {} MiB", failure, kMebibytesMax);
}

}  // namespace kv
