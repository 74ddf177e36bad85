// Prints the operations per second of the C++ library, or of bare stubs that send its requests.
#include <grpcpp/create_channel.h>
#include <kvd/client.h>

#include <atomic>
#include <chrono>
#include <cstdlib>
#include <functional>
#include <iostream>
#include <latch>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "base/text.h"
#include "proto/etcd/rpc.grpc.pb.h"
#include "proto/kvd/v1/kv.grpc.pb.h"

namespace {

constexpr char kUsage[] =
    "usage: library_bench -endpoints LIST -client library|stubs -op put|get -bytes N -workers N "
    "-seconds S";

[[noreturn]] void Exit(const std::string& message) {
  std::cerr << message << '\n';
  std::_Exit(1);
}

// The operations of one worker, on its own key.
struct Worker {
  std::function<void()> put;
  std::function<void()> get;
};

Worker LibraryWorker(const kvd::Client& client, const std::string& key, const std::string& value) {
  const auto check = [](const absl::Status& status) {
    if (!status.ok()) Exit(status.ToString());
  };
  return {[=] { check(client.Put(key, value).status()); },
          [=] { check(client.Get(key).status()); }};
}

template <typename Stub, typename Request, typename Response>
Response Call(Stub& stub,
              grpc::Status (Stub::*method)(grpc::ClientContext*, const Request&, Response*),
              const Request& request) {
  grpc::ClientContext context;
  context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(10));
  Response response;
  const grpc::Status status = (stub.*method)(&context, request, &response);
  if (!status.ok()) Exit(status.error_message());
  return response;
}

Worker StubWorker(const std::shared_ptr<grpc::Channel>& channel, const std::string& key,
                  const std::string& value) {
  using Native = kvd::v1::KV::Stub;
  using Etcd = etcdserverpb::KV::Stub;
  const auto native = std::make_shared<Native>(channel);
  const auto etcd = std::make_shared<Etcd>(channel);
  kvd::v1::WriteId id;
  id.set_session(Call(*native, &Native::OpenSession, kvd::v1::OpenSessionRequest()).session());
  const auto put = [=]() mutable {
    id.set_sequence(id.sequence() + 1);
    kvd::v1::PutRequest request;
    request.set_key(key);
    request.set_value(value);
    *request.mutable_write_id() = id;
    Call(*native, &Native::Put, request);
  };
  const auto get = [=] {
    etcdserverpb::RangeRequest request;
    request.set_key(key);
    Call(*etcd, &Etcd::Range, request);
  };
  return {put, get};
}

// Each worker first puts its key, which also opens its connection and its session.
double OperationsPerSecond(const std::vector<Worker>& workers, bool puts, double seconds) {
  using Clock = std::chrono::steady_clock;
  std::latch ready(std::ssize(workers) + 1);
  std::atomic<int64_t> operations = 0;
  std::vector<std::jthread> threads;
  threads.reserve(workers.size());
  for (const Worker& worker : workers) {
    threads.emplace_back([&](const std::stop_token& stop) {
      worker.put();
      ready.arrive_and_wait();
      for (; !stop.stop_requested(); ++operations) (puts ? worker.put : worker.get)();
    });
  }
  ready.arrive_and_wait();
  const Clock::time_point began = Clock::now();
  std::this_thread::sleep_for(std::chrono::duration<double>(seconds));
  const std::chrono::duration<double> took = Clock::now() - began;
  return static_cast<double>(operations.load()) / took.count();
}

}  // namespace

int main(int argc, char** argv) {
  std::map<std::string, std::string> flags;
  for (int i = 1; i + 1 < argc; i += 2) flags[argv[i]] = argv[i + 1];
  const std::vector<std::string> endpoints = kv::SplitAtCommas(flags["-endpoints"]);
  const int bytes = kv::ParseNumber<int>(flags["-bytes"]).value_or(-1);
  const int count = kv::ParseNumber<int>(flags["-workers"]).value_or(0);
  const double seconds = std::strtod(flags["-seconds"].c_str(), nullptr);
  const bool stubs = flags["-client"] == "stubs";
  const bool puts = flags["-op"] == "put";
  if (endpoints.empty() || bytes < 0 || count <= 0 || seconds <= 0 ||
      (!stubs && flags["-client"] != "library") || (!puts && flags["-op"] != "get")) {
    Exit(kUsage);
  }

  const auto client = kvd::Client::Connect({.endpoints = endpoints});
  if (!client.ok()) Exit(client.status().ToString());
  const auto channel = grpc::CreateChannel(endpoints[0], grpc::InsecureChannelCredentials());
  const std::string value(static_cast<size_t>(bytes), 'v');
  std::vector<Worker> workers;
  for (int i = 0; i < count; ++i) {
    const std::string key = "/bench/" + std::to_string(i);
    workers.push_back(stubs ? StubWorker(channel, key, value) : LibraryWorker(*client, key, value));
  }
  std::cout << static_cast<int64_t>(OperationsPerSecond(workers, puts, seconds)) << '\n';
}
