// Prints the settings under /app/config/ at the start and after each change.
#include <kvd/client.h>

#include <iostream>

absl::Status ShowAndAwaitChange(const kvd::Client& client) {
  const auto range = kvd::KeyRange::Prefix("/app/config/");
  std::string line = "settings:";
  const auto revision = client.Scan(range, [&](const kvd::KeyValue& pair) {
    line += " " + pair.key + "=" + pair.value;
    return true;
  });
  if (!revision.ok()) return revision.status();
  std::cout << line << "\n" << std::flush;
  return client.Watch(range, *revision + 1, [](const auto& /*events*/) { return false; });
}

int main() {
  const auto client = kvd::Client::FromEnvironment();
  absl::Status status = client.status();
  while (client.ok() && !kvd::IsPermanent(status)) status = ShowAndAwaitChange(*client);
  std::cerr << status << "\n";
  return 1;
}
