#include "server/net/http/call.h"

#include "server/net/http/call_session.h"
#include "server/net/http/loop.h"
#include "server/net/http/plain_http.h"

namespace kv::api {
namespace {

// The fixed memory that the transport and the service use for a call, excluding its messages.
constexpr size_t kCallBytes = 2 << 10;
// The extra memory of a client-streaming call and of a non-gRPC call, respectively.
constexpr size_t kStreamCallBytes = 1 << 10;
constexpr size_t kPlainCallBytes = 1 << 10;
constexpr size_t kProgressBytes = 64 << 10;

// Returns the size of the message, or 0 if it is under 1 KiB. Ignoring small messages avoids
// updating the counters that all threads share.
int64_t LargeBytes(const ResponsePart& outgoing) {
  constexpr size_t kLargeBytes = 1 << 10;
  const size_t bytes = outgoing.message ? outgoing.message->size() : 0;
  return bytes < kLargeBytes ? 0 : static_cast<int64_t>(bytes);
}

}  // namespace

HttpCall::HttpCall(HttpLoop* loop, CallSession* session, std::shared_ptr<ConnectionMemory> memory)
    : loop_(loop), event_loop_(loop->event_loop()), session_(session) {
  memory_.connection = std::move(memory);
}

HttpCall::~HttpCall() = default;

HttpCall::Verb HttpCall::ParseVerb(std::string_view method) {
  if (method == "POST") return Verb::kPost;
  if (method == "GET") return Verb::kGet;
  if (method == "HEAD") return Verb::kHead;
  if (method == "OPTIONS") return Verb::kOptions;
  return Verb::kOther;
}

void HttpCall::Post(Task task) { event_loop_->Post(std::move(task)); }

bool HttpCall::within_message() const {
  return plain_ == nullptr ? in_.within_message() : plain_->splitter.bytes() > 0;
}

void HttpCall::Send(ResponsePart outgoing) {
  if (event_loop_->IsCurrent()) return Deliver(std::move(outgoing));
  CountQueued(0, LargeBytes(outgoing));
  if (outgoing.status) {
    // Store the final part in `last_` instead of capturing it, so that the task is small enough to
    // avoid a heap allocation.
    last_ = std::move(outgoing);
    Post([self = shared_from_this()] { self->DeliverQueued(std::move(self->last_)); });
  } else {
    Post([self = shared_from_this(), outgoing = std::move(outgoing)]() mutable {
      self->DeliverQueued(std::move(outgoing));
    });
  }
}

// Charges the memory budget for a response that waits in the loop's task queue. The charge changes
// from `before` to `after` bytes.
void HttpCall::CountQueued(int64_t before, int64_t after) {
  if (before == after) return;
  memory_.connection->ResizeResponse(before, after);
  memory_.connection->Add(after - before);
}

void HttpCall::DeliverQueued(ResponsePart outgoing) {
  CountQueued(LargeBytes(outgoing), 0);
  Deliver(std::move(outgoing));
}

void HttpCall::RunOnLoop(Task task) {
  if (event_loop_->IsCurrent()) {
    std::move(task)();
  } else {
    event_loop_->Post(std::move(task));
  }
}

void HttpCall::Read(Next next) {
  RunOnLoop([self = shared_from_this(), next = std::move(next)]() mutable {
    if (self->session_ != nullptr) {
      self->session_->Read(*self, std::move(next));
    } else {
      self->loop_->Defer(std::move(next), std::nullopt);
    }
  });
}

void HttpCall::Fail(absl::Status status) {
  RunOnLoop([self = shared_from_this(), status = std::move(status)] {
    if (self->open_) self->session_->Fail(*self, status);
  });
}

void HttpCall::OnCancel(Task task) {
  RunOnLoop([self = shared_from_this(), task = std::move(task)]() mutable {
    if (!self->running_) return;
    if (self->open_ && !self->ended_) {
      self->on_cancel_ = std::move(task);
    } else {
      self->loop_->Defer(std::move(task));
    }
  });
}

void HttpCall::Deliver(ResponsePart outgoing) {
  const bool ends = outgoing.status.has_value();
  if (ends) {
    running_ = false;
    next_ = nullptr;
    on_cancel_ = nullptr;
    loop_->CallEnded();
  }
  if (session_ != nullptr) return session_->Deliver(*this, std::move(outgoing));
  // The connection is gone, so tell the service that its message was not sent.
  if (outgoing.ready) loop_->Defer(std::move(outgoing.ready), false);
  Recount();
}

void HttpCall::Recount() {
  size_t bytes = in_.bytes();
  if (plain_ != nullptr) bytes += plain_->splitter.bytes();
  if (out_.message) bytes += out_.message->size();
  const int64_t before = large_out_bytes_;
  large_out_bytes_ = LargeBytes(out_);
  memory_.connection->ResizeResponse(before, large_out_bytes_);
  if (running_) {
    bytes += request_bytes_;
    if (method_->takes_stream) bytes += kStreamCallBytes;
    if (plain_ != nullptr) bytes += kPlainCallBytes;
  }
  if (open_) bytes += status_bytes_;
  if (running_ || open_) bytes += kCallBytes + kept_header_bytes_;
  loop_->Recount(*memory_.connection, std::exchange(held_bytes_, bytes), bytes);
}

void HttpCall::Progress(size_t bytes) {
  progress_bytes_ += bytes;
  if (progress_bytes_ < kProgressBytes) return;
  progress_bytes_ = 0;
  last_progress_ = loop_->now();
}

}  // namespace kv::api
