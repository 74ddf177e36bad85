// Translates the driver protocol (../../README.md) into calls of the C++ library.
#include <kvd/lock.h>

#include <cstdlib>
#include <iostream>
#include <map>
#include <mutex>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

namespace {

using Json = nlohmann::json;
using Result = absl::StatusOr<Json>;

const char* NameOf(kvd::ErrorKind kind) {
  using enum kvd::ErrorKind;
  static const std::map<kvd::ErrorKind, const char*> names = {
      {kOutcomeUnknown, "OutcomeUnknown"},
      {kUnavailable, "Unavailable"},
      {kUnauthenticated, "Unauthenticated"},
      {kPermissionDenied, "PermissionDenied"},
      {kConditionFailed, "ConditionFailed"},
      {kCompacted, "Compacted"},
      {kLockHeld, "LockHeld"},
      {kLockLost, "LockLost"},
      {kUnsupported, "Unsupported"},
      {kInvalidRequest, "InvalidRequest"}};
  return names.contains(kind) ? names.at(kind) : "Other";
}

void Print(const Json& line) {
  static std::mutex mutex;
  const std::lock_guard lock(mutex);
  std::cout << line.dump(-1, ' ', false, Json::error_handler_t::replace) << '\n' << std::flush;
}

void PrintError(Json line, const absl::Status& error) {
  line["error"] = NameOf(kvd::KindOf(error));
  line["message"] = std::string(error.message());
  Print(line);
}

Result ToResult(const absl::StatusOr<int64_t>& number) {
  return number.ok() ? Result(Json(*number)) : number.status();
}
Result TrueIfOk(const absl::Status& status) { return status.ok() ? Result(Json(true)) : status; }

absl::Duration Seconds(const Json& request, const char* field) {
  if (!request.contains(field) || request[field].is_null()) return absl::InfiniteDuration();
  return absl::Seconds(request[field].get<double>());
}

class Driver {
 public:
  explicit Driver(kvd::Client client) : client_(std::move(client)) {}

  Result Run(const Json& request) {
    const std::string op = request.at("op");
    const std::string key = request.value("key", "");
    const std::string value = request.value("value", "");
    const std::string name = request.value("name", "");
    const kvd::KeyRange range = kvd::KeyRange::Prefix(request.value("prefix", ""));
    if (op == "put") {
      kvd::PutOptions options{.ttl = Seconds(request, "ttl")};
      if (request.contains("fence")) options.fence = Find(request["fence"]).lock.value().fence();
      return ToResult(client_.Put(key, value, options));
    }
    if (op == "create") return TrueIfOk(client_.Put(key, value, {.if_mod_revision = 0}).status());
    if (op == "get") return Get(key);
    if (op == "delete") return Delete(key);
    if (op == "increment") return ToResult(client_.Increment(key));
    if (op == "scan") return Scan(range);
    if (op == "watch") return Watch(name, range);
    if (op == "lease") return Lease(name, Seconds(request, "ttl"), key, value);
    if (op == "lock") {
      return Lock(name, key, {.ttl = Seconds(request, "ttl"), .wait = Seconds(request, "wait")});
    }
    if (op == "held") return Json(!Find(name).lease.AwaitLoss(absl::ZeroDuration()));
    if (op == "await_loss") return Json(Find(name).lease.AwaitLoss());
    if (op == "release") return TrueIfOk(Find(name).lease.Revoke());
    return absl::UnimplementedError("the C++ library has no " + op);
  }

 private:
  struct Handle {
    kvd::Lease lease;
    std::optional<kvd::Lock> lock = {};
  };

  Result Get(const std::string& key) const {
    const auto found = client_.Get(key);
    if (!found.ok()) return found.status();
    const std::optional<kvd::KeyValue>& pair = *found;
    return pair ? Json(pair->value) : Json();
  }

  Result Delete(const std::string& key) const {
    const auto deleted = client_.Delete(kvd::KeyRange::Key(key));
    return deleted.ok() ? Result(Json(*deleted > 0)) : deleted.status();
  }

  Result Scan(const kvd::KeyRange& range) const {
    Json pairs = Json::object();
    const auto revision = client_.Scan(range, [&](const kvd::KeyValue& pair) {
      pairs[pair.key] = pair.value;
      return true;
    });
    return revision.ok() ? Result(pairs) : revision.status();
  }

  // Client::Watch doesn't say when it is established, so it starts at a revision read beforehand.
  Result Watch(const std::string& name, const kvd::KeyRange& range) const {
    const auto revision = client_.Scan(range, [](const kvd::KeyValue&) { return false; });
    if (!revision.ok()) return revision.status();
    const auto print = [name](const std::vector<kvd::Event>& events) {
      for (const kvd::Event& event : events) {
        Print({{"watch", name},
               {"key", event.kv.key},
               {"value", event.deleted ? Json() : Json(event.kv.value)},
               {"revision", event.kv.mod_revision}});
      }
      return true;
    };
    std::thread([=, this] {
      PrintError({{"watch", name}}, client_.Watch(range, *revision + 1, print));
    }).detach();
    return Json(true);
  }

  Result Lease(const std::string& name, absl::Duration ttl, const std::string& key,
               const std::string& value) {
    const auto lease = kvd::Lease::Grant(client_, ttl);
    if (!lease.ok()) return lease.status();
    Keep(name, {*lease});
    return TrueIfOk(client_.Put(key, value, lease->id()).status());
  }

  Result Lock(const std::string& name, const std::string& key, const kvd::LockOptions& options) {
    const auto lock = kvd::Lock::Acquire(client_, key, options);
    if (!lock.ok()) return lock.status();
    Keep(name, {lock->lease(), *lock});
    return Json(lock->fencing_token());
  }

  // A handle whose name is reused stays alive, because its destructor would release it.
  void Keep(const std::string& name, Handle handle) {
    const std::lock_guard lock(mutex_);
    handles_[name].push_back(std::move(handle));
  }
  Handle Find(const std::string& name) {
    const std::lock_guard lock(mutex_);
    return handles_.at(name).back();
  }

  const kvd::Client client_;
  std::mutex mutex_;
  std::map<std::string, std::vector<Handle>> handles_;
};

}  // namespace

int main() {
  std::cin.tie(nullptr);  // Otherwise reading would flush std::cout without holding its mutex.
  const auto client = kvd::Client::FromEnvironment();
  if (!client.ok()) {
    std::cerr << client.status() << '\n';
    return 1;
  }
  Driver driver(*client);
  for (std::string line; std::getline(std::cin, line);) {
    std::thread([&driver, request = Json::parse(line)] {
      const Result result = driver.Run(request);
      if (!result.ok()) return PrintError({{"id", request.at("id")}}, result.status());
      Print({{"id", request.at("id")}, {"result", *result}});
    }).detach();
  }
  std::_Exit(0);  // Watches and lock waits may still be using the driver.
}
