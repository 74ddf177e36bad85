// `discovery ADDRESS` registers an instance while it runs. `discovery` lists the instances.
#include "common.h"

constexpr char kPrefix[] = "/app/instances/";

absl::Status Register(const kvd::Client& client, const std::string& address) {
  const kvd::Lease lease = Retry([&] { return kvd::Lease::Grant(client, absl::Seconds(10)); });
  // Each lease has its own key, so a delayed put cannot replace a newer registration.
  const auto put = client.Put(kPrefix + std::to_string(lease.id()), address, lease.id());
  if (!put.ok()) return put.status();
  std::cout << "registered\n";
  lease.AwaitLoss();
  return absl::AbortedError("the lease is lost");
}

int main(int argc, char** argv) {
  const kvd::Client client = Connect();
  if (argc > 1) {
    while (true) PauseOrExit(Register(client, argv[1]));
  }
  const kvd::Txn read{.then = {kvd::Op::Get(kvd::KeyRange::Prefix(kPrefix))}};
  const kvd::TxnResult list = Retry([&] { return client.Commit(read); });
  for (const kvd::KeyValue& pair : list.found) std::cout << pair.value << "\n";
}
