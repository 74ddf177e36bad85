#include <grpcpp/grpcpp.h>

#include <chrono>
#include <cstdlib>
#include <iostream>

#include "proto/kvd/v1/kv.grpc.pb.h"

int main() {
  // Without pings, the client stays connected to a member that hangs.
  grpc::ChannelArguments options;
  options.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, 10'000);
  options.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 5'000);
  options.SetInt(GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, 1);
  options.SetInt(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0);
  const auto credentials = grpc::InsecureChannelCredentials();
  const auto kv = kvd::v1::KV::NewStub(
      grpc::CreateCustomChannel(std::getenv("KVD_ENDPOINT"), credentials, options));
  kvd::v1::PutRequest put;
  put.set_key("greeting");
  put.set_value("hello from C++");
  kvd::v1::PutResponse done;
  grpc::ClientContext putting;
  putting.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(5));
  grpc::Status status = kv->Put(&putting, put, &done);
  kvd::v1::GetRequest get;
  get.set_key("greeting");
  kvd::v1::GetResponse got;
  grpc::ClientContext getting;
  getting.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(5));
  if (status.ok()) status = kv->Get(&getting, get, &got);
  std::cout << (status.ok() ? got.pair().value() : status.error_message()) << "\n";
  return status.ok() ? 0 : 1;
}
