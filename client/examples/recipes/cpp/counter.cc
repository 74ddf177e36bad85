// Reads the name of an order from each line, and gives each order the next number exactly once.
#include "common.h"

constexpr char kCounter[] = "/app/counter";

absl::StatusOr<std::string> NumberOf(const kvd::Client& client, const std::string& order) {
  using kvd::KeyRange, kvd::Op;
  while (true) {
    const auto read =
        client.Commit({.then = {Op::Get(KeyRange::Key(order)), Op::Get(KeyRange::Key(kCounter))}});
    if (!read.ok()) return read.status();
    kvd::KeyValue counter{.value = "0"};  // A missing key has the revision 0.
    for (const kvd::KeyValue& found : read->found) {
      if (found.key == order) return found.value;  // An earlier attempt was applied.
      counter = found;
    }
    std::string next = std::to_string(std::stoll(counter.value) + 1);
    const auto written =
        client.Commit({.when = {kvd::Compare::ModRevision(kCounter, counter.mod_revision)},
                       .then = {Op::Put(kCounter, next), Op::Put(order, next)}});
    if (!written.ok()) return written.status();
    if (written->succeeded) return next;
  }
}

int main() {
  const kvd::Client client = Connect();
  for (std::string name; std::getline(std::cin, name);) {
    std::cout << Retry([&] { return NumberOf(client, "/app/orders/" + name); }) << "\n";
  }
}
