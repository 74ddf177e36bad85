#include "server/api/services/grpc/health_service.h"

#include <utility>

#include "base/status.h"
#include "server/api/rpc/errors.h"

namespace kv::api {

void HealthService::SetServing(bool serving) {
  MutexLock lock(mutex_);
  serving_ = serving && !stopped_;
  for (const auto& watcher : watchers_) Notify(watcher);
}

void HealthService::Stop() {
  SetServing(false);
  MutexLock lock(mutex_);
  stopped_ = true;
  for (const auto& watcher : watchers_) watcher->writer->Finish(ToStatus(Error::kStopped));
  watchers_.clear();
}

void HealthService::Check(const Call&, const Request& request, Done<Response> done) {
  if (!names_.contains(request.service())) {
    return std::move(done)(NotFound("unknown service {}", request.service()));
  }
  Response response;
  {
    MutexLock lock(mutex_);
    response.set_status(serving_ ? Response::SERVING : Response::NOT_SERVING);
  }
  std::move(done)(std::move(response));
}

void HealthService::Watch(const Call&, const Request& request, Writer<Response>* writer) {
  auto watcher = std::make_shared<Watcher>();
  watcher->writer = writer;
  watcher->known = names_.contains(request.service());
  MutexLock lock(mutex_);
  if (stopped_) return writer->Finish(ToStatus(Error::kStopped));
  watchers_.insert(watcher);
  Notify(watcher);
  writer->OnCancel([this, watcher] {
    MutexLock later(mutex_);
    if (watchers_.erase(watcher) > 0) watcher->writer->Finish(absl::CancelledError());
  });
}

HealthService::Status HealthService::StatusOf(const Watcher& watcher) const {
  if (!watcher.known) return Response::SERVICE_UNKNOWN;
  return serving_ ? Response::SERVING : Response::NOT_SERVING;
}

// Sends the status if it changed. At most one write is in flight, so a slow watcher skips changes.
void HealthService::Notify(const std::shared_ptr<Watcher>& watcher) {
  const Status status = StatusOf(*watcher);
  if (watcher->writing || watcher->sent == status) return;
  watcher->writing = true;
  watcher->sent = status;
  Response response;
  response.set_status(status);
  watcher->writer->Write(std::move(response), [this, watcher](bool taken) {
    if (!taken) return;  // OnCancel ends the stream.
    MutexLock lock(mutex_);
    watcher->writing = false;
    if (watchers_.contains(watcher)) Notify(watcher);
  });
}

}  // namespace kv::api
