// `election NAME` campaigns for leadership. The leader writes its name to /app/work every second.
#include "common.h"

absl::Status Lead(const kvd::Client& client, const std::string& name) {
  // The leader is the holder of a lock. The destructor resigns.
  const auto lock = kvd::Lock::Acquire(client, "/app/election", {.value = name});
  if (!lock.ok()) return lock.status();
  const kvd::Txn work{.when = {lock->StillHeld()}, .then = {kvd::Op::Put("/app/work", name)}};
  while (Retry([&] { return client.Commit(work); }).succeeded) {
    std::cout << "working as the leader\n";
    if (lock->AwaitLoss(absl::Seconds(1))) break;
  }
  return absl::AbortedError("the leadership is lost");
}

int main(int argc, char** argv) {
  if (argc != 2) Exit(absl::InvalidArgumentError("usage: election NAME"));
  const kvd::Client client = Connect();
  while (true) PauseOrExit(Lead(client, argv[1]));
}
