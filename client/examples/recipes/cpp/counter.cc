// Increments /app/counter exactly once for each line of its input, and prints the new number.
#include <kvd/client.h>

#include <iostream>

absl::Status Count(const kvd::Client& client) {
  for (std::string line; std::getline(std::cin, line);) {
    auto number = client.Increment("/app/counter");
    // kUnavailable means that nothing was changed, so another call can't count twice.
    while (kvd::KindOf(number.status()) == kvd::ErrorKind::kUnavailable) {
      number = client.Increment("/app/counter");
    }
    if (!number.ok()) return number.status();
    std::cout << *number << "\n" << std::flush;
  }
  return absl::OkStatus();
}

int main() {
  const auto client = kvd::Client::FromEnvironment();
  const absl::Status status = client.ok() ? Count(*client) : client.status();
  if (!status.ok()) std::cerr << status << "\n";
  return status.ok() ? 0 : 1;
}
