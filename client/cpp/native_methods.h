// The methods of kvd.v1.KV that the library and kvctl call.
#pragma once

#include "client/cpp/rpc_client.h"
#include "proto/kvd/v1/kv.pb.h"

namespace kv::client {

inline constexpr Method<kvd::v1::OpenSessionRequest, kvd::v1::OpenSessionResponse> kOpenSession{
    "/kvd.v1.KV/OpenSession", Kind::kRead};
inline constexpr Method<kvd::v1::PutRequest, kvd::v1::PutResponse> kIdentifiedPut{
    "/kvd.v1.KV/Put", Kind::kIdentifiedWrite};
inline constexpr Method<kvd::v1::PutWithTtlRequest, kvd::v1::PutResponse> kPutWithTtl{
    "/kvd.v1.KV/PutWithTtl", Kind::kWrite};
inline constexpr Method<kvd::v1::PutWithTtlRequest, kvd::v1::PutResponse> kIdentifiedPutWithTtl{
    kPutWithTtl.path, Kind::kIdentifiedWrite};
inline constexpr Method<kvd::v1::DeleteRequest, kvd::v1::DeleteResponse> kIdentifiedDelete{
    "/kvd.v1.KV/Delete", Kind::kIdentifiedWrite};
inline constexpr Method<kvd::v1::IncrementRequest, kvd::v1::IncrementResponse> kIncrement{
    "/kvd.v1.KV/Increment", Kind::kIdentifiedWrite};

}  // namespace kv::client
