// Validation of requests: limits, and which error wins if there are several.
#include "server/api/services/common/validate.h"

#include <google/protobuf/text_format.h>

#include <catch2/catch_test_macros.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/errors.h"
#include "tests/unit/api/services/contract_rows.h"

namespace kv::api {
namespace {

using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::PutRequest;
using etcdserverpb::RangeRequest;
using etcdserverpb::TxnRequest;

constexpr size_t kOpsMax = 128;
constexpr size_t kBytesMax = size_t{1536} * 1024;

template <typename Message>
Message Parse(std::string_view text) {
  Message message;
  if (!google::protobuf::TextFormat::ParseFromString(ExpandRow(text), &message)) {
    FAIL("not a " << message.GetTypeName() << ": " << text);
  }
  return message;
}

std::string Show(const absl::Status& status) { return status.ok() ? "OK" : Describe(status); }

// Makes the same checks as the service function of the method.
absl::Status Check(const std::string& method, const std::string& text) {
  if (method == "KV/Range") return CheckRange(Parse<RangeRequest>(text));
  if (method == "KV/RangeStream") return CheckRangeStream(Parse<RangeRequest>(text));
  if (method == "KV/Put") {
    const auto request = Parse<PutRequest>(text);
    absl::Status status = CheckPut(request);
    return status.ok() ? CheckEntryBytes(request.ByteSizeLong(), kBytesMax) : status;
  }
  if (method == "KV/DeleteRange") {
    const auto request = Parse<DeleteRangeRequest>(text);
    absl::Status status = CheckDeleteRange(request);
    return status.ok() ? CheckEntryBytes(request.ByteSizeLong(), kBytesMax) : status;
  }
  if (method == "KV/Txn") {
    const auto request = Parse<TxnRequest>(text);
    absl::Status status = CheckTxn(request, kOpsMax);
    if (!status.ok() || IsReadOnlyTxn(request)) return status;
    return CheckEntryBytes(request.ByteSizeLong(), kBytesMax);
  }
  return absl::OkStatus();
}

// Errors that depend on the state of the store. Such requests pass the validation.
bool NeedsState(std::string_view answer) {
  for (const EtcdError error : {Error::kCompacted, Error::kFutureRevision, Error::kLeaseNotFound,
                                Error::kNoSpace, Error::kCorrupt}) {
    if (answer == Describe(ToStatus(error))) return true;
  }
  return false;
}

}  // namespace

TEST_CASE("requests are rejected as by etcd") {
  int rows = 0;
  for (const ContractRow& row : LoadContractRows("tests/unit/api/services/contract_rows.txt")) {
    if (!row.method.starts_with("KV/") || NeedsState(row.answer)) continue;
    // This text has two meanings: an operation without a request, and a key that does not exist.
    if (row.answer == Describe(ToStatus(Error::kKeyNotFound)) &&
        row.request.find("ignore_") != std::string::npos) {
      continue;
    }
    CAPTURE(row.line, row.request);
    const std::string want = row.answer.starts_with("OK") ? "OK" : row.answer;
    CHECK(Show(Check(row.method, row.request)) == want);
    ++rows;
  }
  CHECK(rows >= 300);
}

TEST_CASE("if a request has two errors, the one that etcd reports wins") {
  struct Row {
    std::string method;
    std::string request;
    EtcdError error;
  };
  const std::vector<Row> rows = {
      {"KV/Range", "sort_order:9", Error::kEmptyKey},
      {"KV/RangeStream", "sort_order:9", Error::kEmptyKey},
      {"KV/RangeStream", "key:'a' sort_target:9 min_mod_revision:1", Error::kInvalidSortOption},
      {"KV/Put", "value:'@1600000{x}' ignore_value:true", Error::kEmptyKey},
      {"KV/Put", "key:'a' value:'v' ignore_value:true lease:1 ignore_lease:true",
       Error::kValueProvided},
      {"KV/Put", "key:'a' lease:1 ignore_lease:true value:'@1600000{x}'", Error::kLeaseProvided},
      {"KV/Txn", "compare{} @129{success{}}", Error::kTooManyOps},
      {"KV/Txn", "compare{} success{}", Error::kEmptyKey},
      {"KV/Txn", "success{} success{request_put{}}", Error::kKeyNotFound},
      {"KV/Txn", "success{request_put{}} success{}", Error::kEmptyKey},
      {"KV/Txn", "failure{} success{request_range{key:'a' sort_order:8}}",
       Error::kInvalidSortOption},
      {"KV/Txn", "@2{success{request_put{key:'a'}}} failure{request_delete_range{}}",
       Error::kEmptyKey},
      {"KV/Txn", "@2{success{request_put{key:'a' value:'@800000{x}'}}}", Error::kDuplicateKey},
      {"KV/Txn", "success{request_txn{@128{success{}}}} @2{success{request_put{key:'a'}}}",
       Error::kTooManyOps},
  };
  for (const Row& row : rows) {
    CAPTURE(row.request);
    CHECK(Check(row.method, row.request) == ToStatus(row.error));
  }
}

TEST_CASE("RangeStream does not support sorting") {
  for (const char* sort : {"sort_order:DESCEND", "sort_order:ASCEND sort_target:MOD",
                           "sort_order:ASCEND sort_target:VALUE min_mod_revision:1"}) {
    CAPTURE(sort);
    const absl::Status status = Check("KV/RangeStream", std::string("key:'a' ") + sort);
    CHECK(Describe(status) == "UNIMPLEMENTED: RangeStream does not support custom sort orders");
  }
  CHECK(Check("KV/RangeStream", "key:'a' sort_order:ASCEND").ok());
  CHECK(Check("KV/RangeStream", "key:'a' sort_target:MOD").ok());
}

TEST_CASE("the size limit applies to the log entry of a request") {
  // Measured at an etcd 3.7.3 whose member id gives ids of nine bytes: with a key of three bytes a
  // value of 1572838 is taken and one of 1572839 refused.
  PutRequest request;
  request.set_key("big");
  request.set_value(std::string(1572838, 'x'));
  CHECK(CheckEntryBytes(request.ByteSizeLong(), kBytesMax).ok());
  request.mutable_value()->push_back('x');
  CHECK(CheckEntryBytes(request.ByteSizeLong(), kBytesMax) == ToStatus(Error::kRequestTooLarge));
  CHECK(EntryBytes(0) == 15);
  CHECK(EntryBytes(127) == 127 + 15);
  CHECK(EntryBytes(128) == 128 + 16);
}

TEST_CASE("the depth of nested transactions is limited") {
  const auto nested = [](int levels) {
    TxnRequest outer;
    TxnRequest* inner = &outer;
    for (int i = 1; i < levels; ++i) inner = inner->add_success()->mutable_request_txn();
    return outer;
  };
  CHECK(CheckTxn(nested(kTxnDepthMax), kOpsMax).ok());
  CHECK(CheckTxn(nested(kTxnDepthMax + 1), kOpsMax) == ToStatus(Error::kTooManyOps));
  CHECK(CheckTxn(nested(5), 4).ok());
  CHECK(CheckTxn(nested(6), 4) == ToStatus(Error::kTooManyOps));
}

TEST_CASE("a duplicate key is found among 120,000 operations") {
  // 60,000 deletes and 60,000 puts of other keys. Comparing all pairs would take 3.6 billion steps.
  TxnRequest request;
  for (int outer = 0; outer < 64; ++outer) {
    TxnRequest* inner = request.add_success()->mutable_request_txn();
    for (int i = 0; i < 940; ++i) {
      const std::string key = std::to_string(outer) + "/" + std::to_string(i);
      auto* erase = inner->add_success()->mutable_request_delete_range();
      erase->set_key("d" + key);
      erase->set_range_end("d" + key + "/");
      inner->add_failure()->mutable_request_put()->set_key("p" + key);
    }
  }
  CHECK(CheckTxn(request, 2000).ok());
  request.add_success()->mutable_request_put()->set_key("d63/5/");
  CHECK(CheckTxn(request, 2000).ok());
  request.add_success()->mutable_request_put()->set_key("d63/5");
  CHECK(CheckTxn(request, 2000) == ToStatus(Error::kDuplicateKey));
}

TEST_CASE("the quota only counts the puts of the larger branch") {
  CHECK(QuotaCost(Parse<PutRequest>("key:'abc' value:'de'")) == 261);
  CHECK(QuotaCost(Parse<TxnRequest>("")) == 0);
  CHECK(QuotaCost(Parse<TxnRequest>("success{request_delete_range{key:'a'}}")) == 0);
  CHECK(QuotaCost(Parse<TxnRequest>("success{request_put{key:'a'}} failure{request_put{key:'a' "
                                    "value:'b'}} success{request_range{key:'q'}}")) == 258);
  CHECK(QuotaCost(Parse<TxnRequest>("@3{success{request_put{key:'#'}}} "
                                    "failure{request_put{key:'a' value:'b'}}")) ==
        int64_t{3} * 257);
  CHECK(QuotaCost(Parse<TxnRequest>("success{request_txn{success{request_put{key:'a'}}}}")) == 257);
}

TEST_CASE("a transaction enters the log unless it only reads") {
  CHECK(IsReadOnlyTxn(Parse<TxnRequest>("")));
  CHECK(IsReadOnlyTxn(Parse<TxnRequest>("compare{key:'a'} success{request_range{key:'a'}}")));
  CHECK_FALSE(IsReadOnlyTxn(Parse<TxnRequest>("failure{request_put{key:'a'}}")));
  CHECK_FALSE(IsReadOnlyTxn(Parse<TxnRequest>("success{request_delete_range{key:'a'}}")));
  CHECK(IsReadOnlyTxn(Parse<TxnRequest>("success{request_txn{}}")));
  CHECK_FALSE(
      IsReadOnlyTxn(Parse<TxnRequest>("success{request_txn{failure{request_put{key:'a'}}}}")));
  CHECK(IsSerializableTxn(Parse<TxnRequest>("success{request_range{key:'a' serializable:true}}")));
  CHECK_FALSE(IsSerializableTxn(Parse<TxnRequest>(
      "success{request_range{key:'a' serializable:true}} failure{request_range{key:'a'}}")));
}

}  // namespace kv::api
