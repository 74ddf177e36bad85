// `discovery ADDRESS` keeps this instance registered under /app/instances/ while it runs.
#include <kvd/lease.h>

#include <iostream>

absl::Status Register(const kvd::Client& client, const std::string& address) {
  const auto lease = kvd::Lease::Grant(client, absl::Seconds(10));
  if (!lease.ok()) return lease.status();
  // Each lease has its own key, so a delayed put cannot replace a newer registration.
  const std::string key = "/app/instances/" + std::to_string(lease->id());
  if (auto put = client.Put(key, address, lease->id()); !put.ok()) return put.status();
  std::cout << "registered\n" << std::flush;
  lease->AwaitLoss();
  return absl::OkStatus();
}

int main(int argc, char** argv) {
  const auto client = kvd::Client::FromEnvironment();
  auto status = argc == 2 ? client.status() : absl::InvalidArgumentError("expected an ADDRESS");
  while (client.ok() && !kvd::IsPermanent(status)) status = Register(*client, argv[1]);
  std::cerr << status << "\n";
  return 1;
}
