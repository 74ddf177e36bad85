// `election NAME` campaigns for leadership. While it leads, /app/leader holds its name.
#include <kvd/lock.h>

#include <iostream>

absl::Status Lead(const kvd::Client& client, const std::string& name) {
  const auto lock = kvd::Lock::Acquire(client, "/app/election");
  if (!lock.ok()) return lock.status();
  const kvd::PutOptions while_leading{.lease = lock->lease().id(), .fence = lock->fence()};
  if (auto put = client.Put("/app/leader", name, while_leading); !put.ok()) return put.status();
  std::cout << "leading\n" << std::flush;
  lock->AwaitLoss();
  std::cout << "deposed\n" << std::flush;
  return absl::OkStatus();
}

int main(int argc, char** argv) {
  const auto client = kvd::Client::FromEnvironment();
  auto status = argc == 2 ? client.status() : absl::InvalidArgumentError("expected a NAME");
  while (client.ok() && !kvd::IsPermanent(status)) status = Lead(*client, argv[1]);
  std::cerr << status << "\n";
  return 1;
}
