// Files with requests and the responses of etcd 3.7.3. The requests are made in order, starting
// with an empty store. Each line is `METHOD | REQUEST | ANSWER`. REQUEST is protobuf text; @N{...}
// in it repeats the text in braces N times and replaces each # by 1, 2, … N. ANSWER is `OK` and the
// response, or the code and text of the error. Fields that differ between servers (ids, terms) are
// removed. The chunks of a stream are merged into one response.
#pragma once

#include <grpcpp/channel.h>

#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace kv::api {

struct ContractRow {
  int line = 0;
  std::string method;  // "KV/Put"; of the package etcdserverpb unless it names another.
  std::string request;
  std::string answer;
};

std::vector<ContractRow> LoadContractRows(const std::string& path);
std::string ExpandRow(std::string_view text);

// Makes the request on the channel and returns the ANSWER.
std::string AskContractRow(const std::shared_ptr<grpc::Channel>& channel, const ContractRow& row);

}  // namespace kv::api
