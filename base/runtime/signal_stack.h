// An alternate signal stack for the current thread, without which a signal handler could not report
// a stack overflow. Declare one as a local variable in the thread's entry function.
#pragma once

#include <signal.h>

#include <array>
#include <cstddef>

namespace kv {

class SignalStack {
 public:
  SignalStack() {
    const stack_t stack{.ss_sp = memory_.data(), .ss_flags = 0, .ss_size = memory_.size()};
    sigaltstack(nullptr, &before_);
    // If a sanitizer has already set a stack, keep that one.
    if ((before_.ss_flags & SS_DISABLE) != 0) sigaltstack(&stack, nullptr);
  }
  ~SignalStack() { sigaltstack(&before_, nullptr); }
  SignalStack(const SignalStack&) = delete;
  SignalStack& operator=(const SignalStack&) = delete;

 private:
  stack_t before_{};
  // The array is not initialized, so that its pages take no memory until a signal arrives.
  std::array<char, size_t{64} << 10> memory_;
};

}  // namespace kv
