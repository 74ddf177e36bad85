// The memory that this process has allocated and not freed, for tests of memory limits.
//
// The resident size is no measure. Allocators keep freed memory, and AddressSanitizer keeps up to
// 256 MiB of it on purpose.
#pragma once

#include <malloc.h>

#include <cstddef>

// Defined only in programs that have the allocator of a sanitizer.
extern "C" [[gnu::weak]] size_t __sanitizer_get_current_allocated_bytes();  // NOLINT

namespace kv {

inline size_t AllocatedBytes() {
  if (__sanitizer_get_current_allocated_bytes != nullptr) {
    return __sanitizer_get_current_allocated_bytes();
  }
  const struct mallinfo2 info = mallinfo2();
  return info.uordblks + info.hblkhd;
}

}  // namespace kv
