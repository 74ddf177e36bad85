#include "client/cpp/watcher.h"

#include <algorithm>

#include "base/status.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

using Code = absl::StatusCode;

constexpr const char* kWatchPath = "/etcdserverpb.Watch/Watch";
constexpr absl::Duration kRewatchPauseMin = absl::Milliseconds(25);
constexpr absl::Duration kRewatchPauseMax = absl::Milliseconds(500);
// The number of failures in a row that counts as an outage. They take about a second.
constexpr int64_t kOutageFailures = 6;
// The timeouts of one OpenStream call. If it times out, the watcher calls it again.
constexpr CallOptions kOpenOptions{
    .timeout = absl::Seconds(5), .attempt_timeout = absl::Seconds(2), .diagnose = false};

// Whether the watcher should open a new stream after one has ended with `status`.
bool MayRetry(const absl::Status& status) {
  switch (status.code()) {
    case Code::kOk:  // The server ended the stream without an error, which etcd never does.
    case Code::kCancelled:
    case Code::kUnknown:  // A broken stream, or an overloaded server.
    case Code::kDeadlineExceeded:
    case Code::kInternal:
    case Code::kUnavailable:
      return true;
    case Code::kUnauthenticated:
      return Message(status) == api::Error::kInvalidAuthToken.text;
    default:
      return false;
  }
}

absl::Status WhyCanceled(const pb::WatchResponse& response) {
  if (response.compact_revision() != 0) return api::ToStatus(api::Error::kCompacted);
  const std::string& why = response.cancel_reason();
  absl::Status error =
      absl::FailedPreconditionError(why.empty() ? "the watch is canceled by the server" : why);
  // A cancellation has no details, but its text ends with that of the error behind it.
  for (const api::EtcdError& cause : {api::Error::kPermissionDenied, api::Error::kUserEmpty}) {
    if (why.ends_with(cause.text)) return WithReason(cause.reason, error);
  }
  return error;
}

}  // namespace

Watcher::Watcher(RpcClient* client, pb::WatchCreateRequest request, Reconnect reconnect,
                 uint64_t cluster_id)
    : client_(client),
      reconnect_(reconnect),
      request_(std::move(request)),
      cluster_(cluster_id),
      pause_(kRewatchPauseMin) {
  request_.clear_watch_id();
}

std::optional<pb::WatchResponse> Watcher::Next() {
  while (!ended_) {
    if (stream_ == nullptr && !Connect()) {
      if (ended_) break;
      if (!status_.ok()) return End(status_, pb::WatchResponse());
      Pause();
      continue;
    }
    const std::optional<std::string> bytes = stream_->Read();
    pb::WatchResponse response;
    if (bytes && response.ParseFromString(*bytes)) {
      if (auto update = HandleResponse(std::move(response))) return update;
      continue;
    }
    if (bytes) stream_->Cancel();  // The response cannot be parsed.
    failure_ = stream_->Finish();
    Disconnect();
    if (!ended_ && !MayRetry(failure_)) return End(failure_, pb::WatchResponse());
    Pause();
  }
  return std::nullopt;
}

// Opens a stream and sends the watch request. If it fails permanently, it also sets `status_`.
bool Watcher::Connect() {
  if (attempted_ && reconnect_ == Reconnect::kNo) {
    status_ = absl::UnavailableError("the watch lost its connection");
    return false;
  }
  attempted_ = true;
  // The "hasleader" header makes a member end the stream if it has no leader, so that we fail over.
  const char* const needs_leader = reconnect_ == Reconnect::kYes ? "true" : "false";
  auto opened = client_->OpenStream(kWatchPath, {{"hasleader", needs_leader}}, kOpenOptions);
  const std::lock_guard lock(mutex_);
  ended_ = canceled_;
  if (ended_) return false;
  if (!opened.ok()) {
    failure_ = opened.status();
    // Unauthenticated is permanent here, because OpenStream has already tried a new token.
    if (!MayRetry(failure_) || absl::IsUnauthenticated(failure_)) status_ = failure_;
    return false;
  }
  stream_ = *std::move(opened);
  pb::WatchRequest request;
  *request.mutable_create_request() = request_;
  stream_->Write(request.SerializeAsString());
  return true;
}

void Watcher::Disconnect() {
  const std::lock_guard lock(mutex_);
  stream_.reset();
  fragments_.Clear();
  ended_ = ended_ || canceled_;
}

void Watcher::Pause() {
  if (reconnect_ == Reconnect::kNo || ended_) return;
  ++failures_;
  if (failures_ == kOutageFailures && on_outage_) on_outage_(failure_);
  std::unique_lock lock(mutex_);
  woken_.wait_for(lock, absl::ToChronoNanoseconds(pause_), [this] { return canceled_; });
  ended_ = ended_ || canceled_;
  pause_ = std::min(pause_ * 2, kRewatchPauseMax);
}

// Merges fragments and advances the resume revision. Returns the response for Next(), if any.
std::optional<pb::WatchResponse> Watcher::HandleResponse(pb::WatchResponse response) {
  if (absl::Status other = cluster_.Check(response.header()); !other.ok()) {
    response.clear_events();
    return End(std::move(other), std::move(response));
  }
  if (response.canceled() &&
      response.cancel_reason().ends_with(api::Error::kInvalidAuthToken.text)) {
    Disconnect();  // The next stream gets a new token.
    failure_ = WhyCanceled(response);
    Pause();
    return std::nullopt;
  }
  if (response.canceled()) {
    absl::Status why = WhyCanceled(response);
    return End(std::move(why), std::move(response));
  }
  failures_ = 0;
  pause_ = kRewatchPauseMin;
  const int64_t revision = response.header().revision();
  if (response.created()) {
    // Pin a watch that starts "now" to a revision, so that it misses nothing if it reconnects.
    if (request_.start_revision() == 0) request_.set_start_revision(revision + 1);
    return std::nullopt;
  }
  const bool is_progress_notification = response.events().empty() && fragments_.events().empty();
  if (is_progress_notification) {
    request_.set_start_revision(std::max(request_.start_revision(), revision + 1));
    return response;
  }
  fragments_.MergeFrom(response);
  if (response.fragment()) return std::nullopt;
  pb::WatchResponse whole;
  whole.Swap(&fragments_);
  whole.set_fragment(false);
  request_.set_start_revision(whole.events().rbegin()->kv().mod_revision() + 1);
  return whole;
}

pb::WatchResponse Watcher::End(absl::Status status, pb::WatchResponse last) {
  status_ = std::move(status);
  ended_ = true;
  Disconnect();
  last.set_canceled(true);
  return last;
}

void Watcher::RequestProgress() {
  pb::WatchRequest request;
  request.mutable_progress_request();
  const std::lock_guard lock(mutex_);
  if (stream_ != nullptr) stream_->Write(request.SerializeAsString());
}

void Watcher::Cancel() {
  const std::lock_guard lock(mutex_);
  canceled_ = true;
  woken_.notify_all();
  if (stream_ != nullptr) stream_->Cancel();
}

}  // namespace kv::client
