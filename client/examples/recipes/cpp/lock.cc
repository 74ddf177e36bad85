// Takes a lock, reads a line, and writes it to /app/report only if it still holds the lock.
#include "common.h"

int main() {
  const kvd::Client client = Connect();
  const kvd::Lock lock = Retry([&] { return kvd::Lock::Acquire(client, "/app/lock"); });
  std::cout << "locked with token " << lock.fencing_token() << "\n";

  std::string line;
  std::getline(std::cin, line);  // This stands for work that may take longer than the lease lasts.

  const kvd::Txn write{.when = {lock.StillHeld()}, .then = {kvd::Op::Put("/app/report", line)}};
  const bool held = Retry([&] { return client.Commit(write); }).succeeded;
  if (!held) Exit(absl::AbortedError("the lock is lost"));
  std::cout << "written\n";
}  // The destructor releases the lock.
