#include "client/cpp/grpc_lifetime.h"

#include <grpc/grpc.h>
#include <pthread.h>

#include <mutex>
#include <utility>

namespace kv::client {
namespace {

struct GrpcLifetime {
  std::mutex mutex;  // Guards the fields below. It is held during a fork.
  int users = 0;
  bool initialized = false;  // Whether we hold a reference from grpc_init.
};
constinit GrpcLifetime grpc_lifetime;

void BeforeFork() {
  grpc_lifetime.mutex.lock();
  if (grpc_lifetime.users == 0 && std::exchange(grpc_lifetime.initialized, false)) grpc_shutdown();
}

void AfterFork() { grpc_lifetime.mutex.unlock(); }

}  // namespace

GrpcUser::GrpcUser() {
  // Neither grpc_init nor pthread_atfork may run under the mutex, because a concurrent fork holds
  // the lock of the C library's fork handlers while it waits for the mutex.
  grpc_init();
  static std::once_flag registered;
  std::call_once(registered, pthread_atfork, BeforeFork, AfterFork, AfterFork);
  std::unique_lock lock(grpc_lifetime.mutex);
  ++grpc_lifetime.users;
  const bool is_extra_reference = std::exchange(grpc_lifetime.initialized, true);
  lock.unlock();
  if (is_extra_reference) grpc_shutdown();
}

GrpcUser::~GrpcUser() {
  const std::lock_guard lock(grpc_lifetime.mutex);
  --grpc_lifetime.users;
}

}  // namespace kv::client
