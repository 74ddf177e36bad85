#include "tests/bench/sessions.h"

#include <stdexcept>
#include <string>

#include "absl/strings/str_cat.h"

namespace kv::bench {

std::vector<kvd::v1::WriteId> OpenSessions(const LoadPlan& plan, size_t count) {
  std::vector<kvd::v1::WriteId> sessions;
  int failure = 0;
  const LoadOutcome outcome = RunLoad(
      {.endpoints = plan.endpoints,
       .connections = plan.connections,
       .streams = plan.streams,
       .total = count,
       .keep_messages = true,
       .credentials = plan.credentials},
      [](size_t) { return Request{.path = "/kvd.v1.KV/OpenSession", .message = {}}; },
      [&](uint64_t, const Response& response) {
        kvd::v1::OpenSessionResponse opened;
        if (response.grpc_status == 0 && opened.ParseFromString(response.message)) {
          sessions.emplace_back().set_session(opened.session());
        } else {
          failure = response.grpc_status;
        }
      },
      {});
  if (!outcome.error.empty()) throw std::runtime_error(outcome.error);
  if (sessions.size() < count) {
    throw std::runtime_error(absl::StrCat("opened only ", sessions.size(), " of ", count,
                                          " sessions; the last gRPC status was ", failure));
  }
  return sessions;
}

SessionPool::SessionPool(const LoadPlan& plan, size_t sessions) : lent_(plan.slots()) {
  if (sessions < plan.slots()) {
    throw std::runtime_error(absl::StrCat("each concurrent write needs its own session; use ",
                                          "--sessions=", plan.slots(), " or more"));
  }
  sessions_ = OpenSessions(plan, sessions);
  for (size_t i = 0; i < sessions; ++i) idle_.push_back(i);
}

const kvd::v1::WriteId& SessionPool::Next(size_t slot) {
  std::optional<size_t>& lent = lent_[slot];
  if (lent) idle_.push_back(*lent);
  kvd::v1::WriteId& id = sessions_[lent.emplace(idle_.front())];
  idle_.pop_front();
  id.set_sequence(id.sequence() + 1);
  return id;
}

}  // namespace kv::bench
