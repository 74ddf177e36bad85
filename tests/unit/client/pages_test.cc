// Tests reading page by page from a server that refuses to send large responses.
#include "client/kvctl/remote/pages.h"

#include <fmt/format.h>
#include <grpcpp/server.h>
#include <grpcpp/server_builder.h>

#include <catch2/catch_test_macros.hpp>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "proto/etcd/rpc.grpc.pb.h"

namespace kv::kvctl {
namespace {

constexpr size_t kAnswerBytesMax = 4 << 20;

std::string KeyOf(size_t number) { return fmt::format("{:05}", number); }

// Has the keys "00000", "00001", … with values of the given sizes. For one client at a time.
class Shelf final : public etcdserverpb::KV::Service {
 public:
  explicit Shelf(const std::vector<size_t>& sizes) {
    for (const size_t size : sizes) pairs_.emplace(KeyOf(pairs_.size()), size);
    grpc::ServerBuilder builder;
    builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port_);
    builder.RegisterService(this);
    server_ = builder.BuildAndStart();
  }

  std::string endpoint() const { return "127.0.0.1:" + std::to_string(port_); }
  int deletions() const { return deletions_; }
  void Restore() { ++cluster_id_; }
  size_t keys() const { return pairs_.size(); }

  grpc::Status Range(grpc::ServerContext*, const etcdserverpb::RangeRequest* request,
                     etcdserverpb::RangeResponse* response) override {
    response->mutable_header()->set_revision(7);
    response->mutable_header()->set_cluster_id(cluster_id_);
    response->set_count(static_cast<int64_t>(pairs_.size()));
    size_t bytes = 0;
    for (auto at = pairs_.lower_bound(request->key()); at != EndOf(request->range_end()); ++at) {
      if (response->kvs_size() == request->limit()) {
        response->set_more(true);
        break;
      }
      bytes += at->second;
      if (bytes > kAnswerBytesMax) return {grpc::StatusCode::RESOURCE_EXHAUSTED, "too large"};
      mvccpb::KeyValue* pair = response->add_kvs();
      pair->set_key(at->first);
      pair->set_value(std::string(at->second, 'x'));
    }
    return grpc::Status::OK;
  }

  grpc::Status DeleteRange(grpc::ServerContext*, const etcdserverpb::DeleteRangeRequest* request,
                           etcdserverpb::DeleteRangeResponse* response) override {
    ++deletions_;
    const size_t before = pairs_.size();
    pairs_.erase(pairs_.lower_bound(request->key()), EndOf(request->range_end()));
    response->set_deleted(static_cast<int64_t>(before - pairs_.size()));
    return grpc::Status::OK;
  }

 private:
  using Pairs = std::map<std::string, size_t>;
  Pairs::iterator EndOf(const std::string& end) {
    return end == std::string(1, '\0') ? pairs_.end() : pairs_.lower_bound(end);
  }

  Pairs pairs_;
  uint64_t cluster_id_ = 1;
  int deletions_ = 0;
  int port_ = 0;
  std::unique_ptr<grpc::Server> server_;
};

client::Options To(const Shelf& shelf) {
  client::Options options;
  options.endpoints = {shelf.endpoint()};
  return options;
}

etcdserverpb::RangeRequest Everything() {
  etcdserverpb::RangeRequest request;
  request.set_key(std::string(1, '\0'));
  request.set_range_end(std::string(1, '\0'));
  return request;
}

}  // namespace

TEST_CASE("pages become smaller if values become larger") {
  std::vector<size_t> sizes(1000, 10);
  sizes.insert(sizes.end(), 40, size_t{1} << 20);
  Shelf shelf(sizes);
  client::RpcClient client(To(shelf));
  Pages pages(&client, Everything(), {.timeout = absl::Seconds(600)});
  for (size_t i = 0; i < sizes.size(); ++i) {
    const absl::StatusOr<const mvccpb::KeyValue*> pair = pages.Next();
    REQUIRE(pair.ok());
    REQUIRE(*pair != nullptr);
    REQUIRE((*pair)->value().size() == sizes[i]);
  }
  CHECK(*pages.Next() == nullptr);
  CHECK(pages.total() == 1040);
}

TEST_CASE("a read never combines the pages of two clusters") {
  Shelf shelf(std::vector<size_t>(1000, 10));
  client::RpcClient client(To(shelf));
  Pages pages(&client, Everything(), {.timeout = absl::Seconds(600)});
  do {
    REQUIRE(pages.Next().ok());
  } while (!pages.ends_page());
  shelf.Restore();
  CHECK(pages.Next().status().ToString().find("cluster ID") != std::string::npos);
}

TEST_CASE("a range of any size can be deleted in parts") {
  Shelf shelf(std::vector<size_t>(25'000, 1));
  client::RpcClient client(To(shelf));
  etcdserverpb::DeleteRangeRequest request;
  request.set_key(KeyOf(10));
  request.set_range_end(KeyOf(24'000));
  const auto deleted = DeleteInParts(&client, request, {.timeout = absl::Seconds(600)});
  REQUIRE(deleted.ok());
  CHECK(deleted.response.deleted() == 23'990);
  CHECK(shelf.deletions() == 3);
  CHECK(shelf.keys() == 1010);
}

TEST_CASE("reading a value that is larger than the response limit fails") {
  Shelf shelf({10, kAnswerBytesMax + 1});
  client::RpcClient client(To(shelf));
  Pages pages(&client, Everything(), {.timeout = absl::Seconds(600)});
  REQUIRE(pages.Next().ok());
  CHECK(pages.Next().status().code() == absl::StatusCode::kResourceExhausted);
}

}  // namespace kv::kvctl
