#include "server/api/admin/probes.h"

#include <atomic>
#include <cstddef>
#include <memory>
#include <optional>

namespace kv::api {

// Collects the answers of one Ask.
struct Probes::Round {
  Answers answers;
  // The number of probes that have not answered, plus one that Ask holds until it has released the
  // mutex. The extra count keeps `done` from running under the lock.
  std::atomic<size_t> pending = 1;
  Done done;
};

void Probes::Open(Set set) {
  MutexLock lock(mutex_);
  open_ = true;
  set_ = std::move(set);
}

void Probes::Close(std::string_view reason) {
  MutexLock lock(mutex_);
  open_ = false;
  reason_ = reason;
  set_.clear();
}

void Probes::AwaitIdle() {
  MutexLock lock(mutex_);
  while (rounds_ > 0) mutex_.Await(idle_);
}

void Probes::Ask(ProbeKind kind, const std::function<bool(std::string_view)>& wanted, Done done) {
  auto round = std::make_shared<Round>();
  round->done = std::move(done);
  std::optional<std::string> closed;  // If the probes are closed, the reason.
  {
    // Probes are started under the lock, so that none starts after Close.
    MutexLock lock(mutex_);
    ++rounds_;
    if (!open_) closed = reason_;
    round->answers.reserve(set_.size());  // Keeps the `answer` pointers below valid.
    for (const auto& [probe_kind, probe] : set_) {
      if (probe_kind != kind || !wanted(probe.name)) continue;
      ++round->pending;
      round->answers.push_back({probe.name, absl::OkStatus()});
      probe.ask([this, round, answer = &round->answers.back()](absl::Status status) {
        answer->status = std::move(status);
        CountDown(*round);
      });
    }
  }
  if (closed) {
    if (closed->empty() && waits_for_) closed = waits_for_();
    if (closed->empty()) closed = "the member is not serving yet";
    round->answers.push_back({std::string(kClosed), absl::UnavailableError(*closed)});
  }
  CountDown(*round);
}

void Probes::CountDown(Round& round) {
  if (--round.pending > 0) return;
  std::move(round.done)(std::move(round.answers));
  MutexLock lock(mutex_);
  if (--rounds_ == 0) idle_.notify_all();
}

bool Probes::Has(ProbeKind kind, std::string_view name) const {
  MutexLock lock(mutex_);
  for (const auto& [probe_kind, probe] : set_) {
    if (probe_kind == kind && probe.name == name) return true;
  }
  return false;
}

}  // namespace kv::api
