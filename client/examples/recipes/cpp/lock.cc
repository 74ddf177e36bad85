// Takes a lock, reads a line, and writes it to /app/report only if it still holds the lock.
#include <kvd/lock.h>

#include <iostream>

absl::Status Report(const kvd::Client& client) {
  const auto lock = kvd::Lock::Acquire(client, "/app/lock");  // The destructor releases it.
  if (!lock.ok()) return lock.status();
  std::cout << "locked with token " << lock->fencing_token() << "\n" << std::flush;
  std::string line;
  std::getline(std::cin, line);  // This stands for work during which the lock may be lost.
  const auto put = client.Put("/app/report", line, {.fence = lock->fence()});
  if (put.ok()) std::cout << "written\n" << std::flush;
  return put.status();
}

int main() {
  const auto client = kvd::Client::FromEnvironment();
  const absl::Status status = client.ok() ? Report(*client) : client.status();
  if (!status.ok()) std::cerr << status << "\n";
  return status.ok() ? 0 : 1;
}
