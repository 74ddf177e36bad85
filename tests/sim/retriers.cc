#include "tests/sim/retriers.h"

#include <fmt/format.h>

#include <memory>
#include <utility>

#include "base/bytes.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "tests/sim/native.h"

namespace kv::sim {

bool Retriers::TryWrite(const Request& request, const History::Done& done) {
  Session* session = TakeSession();
  if (session == nullptr) {
    OpenSession();
    return false;
  }
  session->sequence += 1 + scheduler_.Below(2);  // Gaps are allowed.
  Write& write = writes_.emplace_back(Write{
      .id = history_->Begin(request, done), .session = session, .sequence = session->sequence});
  session->latest = &write;
  if (cluster_->tracing()) {
    cluster_->Note(nullptr, fmt::format("request {} is write {} of session {}: {}", write.id,
                                        write.sequence, session->id, Describe(request)));
  }
  // An impatient client moves on to its next write while this one may still take effect.
  Retry(write, scheduler_.Below(8) == 0 ? 1 : 30);
  return true;
}

void Retriers::OpenSession() {
  if (scheduler_.now() < next_open_) return;
  next_open_ = scheduler_.now() + 100 * kMillisecond;
  const auto opened = [this](const absl::Status& status, const std::string& response) {
    if (!status.ok()) return;
    Session& session = sessions_.emplace_back();
    session.token = Parsed<kvd::v1::OpenSessionResponse>(response).session();
    ByteReader token(session.token);
    if (token.U64() != cluster_->id()) FailRun("a session's token names another cluster");
    session.id = token.U64();
    pool_.push_back(&session);
  };
  Transmit([this, opened] {
    Host* host = cluster_->DrawServing();
    if (host != nullptr) Call(*host, "/kvd.v1.KV/OpenSession", 0, "", opened);
  });
}

Retriers::Session* Retriers::TakeSession() {
  std::erase_if(pool_, [](const Session* session) { return session->expired; });
  // A new client has no pool yet, and its session may evict another.
  if (pool_.empty() || scheduler_.Below(16) == 0) return nullptr;
  if (scheduler_.Below(8) == 0) std::swap(pool_[scheduler_.Below(pool_.size())], pool_.back());
  Session* session = pool_.back();
  pool_.pop_back();
  return session;
}

void Retriers::Retry(Write& write, uint64_t attempts_left) {
  Transmit([this, &write] {
    Host* host = cluster_->DrawServing();
    if (host == nullptr) return;
    Send(write, *host, [this, &write](const absl::Status& status, const std::string& response) {
      Transmit([this, &write, status, response] {
        if (Receive(write, status, response)) Release(write);
      });
    });
  });
  scheduler_.After(scheduler_.Draw(options_.interval), [this, &write, attempts_left] {
    if (write.waits && !stopped_ && attempts_left > 1) return Retry(write, attempts_left - 1);
    Release(write);
  });
}

void Retriers::Release(Write& write) {
  if (!std::exchange(write.waits, false)) return;
  pool_.push_back(write.session);
  history_->End(write.id);
}

bool Retriers::ConfirmLatestWrites(Host& host) {
  bool sent = false;
  for (Session& session : sessions_) {
    Write* write = session.latest;
    if (write == nullptr || write->confirmed) continue;
    Send(*write, host, [this, write](const absl::Status& status, const std::string& response) {
      write->confirmed = Receive(*write, status, response);
    });
    sent = true;
  }
  return sent;
}

bool Retriers::Receive(Write& write, const absl::Status& status, const std::string& response) {
  if (cluster_->tracing()) {
    cluster_->Note(nullptr, fmt::format("an attempt of request {} returns {}", write.id,
                                        kv::Describe(status)));
  }
  const ErrorDetails details = DetailsOf(status);
  Session& session = *write.session;
  if (details.reason() == ErrorDetails::REASON_SESSION_EXPIRED) {
    if (cluster_->invariants().sessions().Has(session.id)) {
      FailRun(fmt::format("session {} expired although it was not evicted", session.id));
    }
    session.expired = true;
    return true;
  }
  if (details.reason() == ErrorDetails::REASON_SEQUENCE_TOO_OLD) {
    if (session.latest == &write) {
      FailRun(fmt::format("session {} forgot its latest write, request {}", session.id, write.id));
    }
    return true;
  }
  Operation decoded{.returned = {}, .request = history_->operation(write.id).request};
  DecodeNative(status, response, decoded);
  const bool is_final = status.ok() || details.is_final();
  if (is_final != (decoded.outcome == Outcome::kAnswered)) {
    FailRun(fmt::format("an attempt of request {} is wrongly marked as {}: {}", write.id,
                        is_final ? "final" : "not final", kv::Describe(status)));
  }
  if (is_final) RecordResult(write, status, decoded);
  return is_final;
}

void Retriers::RecordResult(Write& write, const absl::Status& status, const Operation& decoded) {
  std::string result = Describe(decoded.answer);
  if (const ErrorDetails details = DetailsOf(status); details.has_condition()) {
    result += fmt::format(", condition {} failed with mod_revision {}", details.condition(),
                          details.mod_revision());
  }
  if (!write.result) {
    write.result = result;
    history_->SetAnswer(write.id, decoded.answer);
  } else if (result != *write.result) {
    FailRun(fmt::format(R"(request {} has two final results, "{}" and "{}")", write.id,
                        *write.result, result));
  }
}

void Retriers::Transmit(const std::function<void()>& arrive) {
  do {
    if (scheduler_.Permille(options_.loss_permille)) continue;
    Delay delay{.spread = kMillisecond};
    // Most late messages should still arrive during the faults, so short delays are more common.
    if (scheduler_.Permille(options_.late_permille)) {
      delay.spread = options_.late_max >> scheduler_.Below(10);
    }
    ++pending_;
    scheduler_.After(scheduler_.Draw(delay), [this, arrive] {
      --pending_;
      arrive();
    });
  } while (scheduler_.Permille(options_.repeat_permille));
}

void Retriers::Send(const Write& write, Host& host, const Respond& respond) {
  if (cluster_->tracing()) cluster_->Note(&host, fmt::format("gets request {}", write.id));
  auto [path, message] = EncodeNative(history_->operation(write.id).request);
  kvd::v1::PutRequest suffix;  // `write_id` has the same field number in all requests.
  suffix.mutable_write_id()->set_session(write.session->token);
  suffix.mutable_write_id()->set_sequence(write.sequence);
  Call(host, path, write.id, message + suffix.SerializeAsString(), respond);
}

void Retriers::Call(Host& host, std::string_view path, OperationId id, std::string message,
                    const Respond& respond) {
  api::Call call;
  call.timeout = absl::Seconds(3);
  call.principal = PrincipalFor(id);
  const auto response = std::make_shared<std::string>();
  ++pending_;
  host.port().Open(path, std::move(call), std::move(message),
                   {.message = [response](const std::string& bytes) { *response = bytes; },
                    .ended =
                        [this, response, respond](const absl::Status& status) {
                          --pending_;
                          respond(status, *response);
                        }});
}

}  // namespace kv::sim
