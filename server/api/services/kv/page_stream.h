// Streams a range result in pages. The next page is read only after the client has received the
// previous one, so a stalled client pins just one page of memory and the files of its view. A
// sorted result is kept in memory in full, and is charged to the client's memory budget.
#pragma once

#include <memory>
#include <utility>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/kv/kv_service.h"
#include "server/kv/kv_store.h"
#include "server/net/http/client_memory.h"

namespace kv::api {

// `shape(page, revision, last)` builds the message for a page. All pages are read at one revision,
// and only the last has a header. The caller must finish the stream with the returned status.
// `with_leases` makes a keys_only read report the keys' leases, which etcd omits.
template <typename Response, typename Shape>
Task<> KvService::SendPages(const Call& call, etcdserverpb::RangeRequest request, Shape shape,
                            Writer<Response>* writer, bool with_leases) {
  parts_.metrics.CountRange();
  if (!request.serializable()) CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
  HeldMemory held(call.memory);
  // `pages` outlives each call of `read`, so it reaches the current callback through this pointer.
  const ShouldContinue* should_continue = nullptr;
  std::unique_ptr<RangePages> pages;
  ReadScheduler::Request read_request = ReadScheduler::Long(call);
  const auto read = [&](const ShouldContinue& current) -> absl::StatusOr<Response> {
    should_continue = &current;
    if (call.require_leader && parts_.context.LeaderLost()) return ToStatus(Error::kNoLeader);
    // The scheduler may run the read of the first page twice, so discard any earlier attempt. The
    // first page is the one for which `known_bytes` is not set yet.
    if (!read_request.known_bytes) pages = nullptr;
    absl::StatusOr<std::unique_ptr<RangePages>> opened = std::move(pages);
    if (*opened == nullptr) {
      opened = parts_.store.OpenRange(
          request, parts_.options.request_bytes_max, [&] { return (*should_continue)(); },
          parts_.context.UnpagedBytesMax(),
          [&](uint64_t more) { return should_continue->Grow(more); });
    }
    // Check permissions after OpenRange, so that data written after a revocation is never sent.
    RETURN_IF_ERROR(parts_.context.PermissionsOf(call.principal).Check(request));
    ASSIGN_OR_RETURN(pages, std::move(opened));
    if (with_leases) pages->IncludeLeases();
    etcdserverpb::RangeResponse page;
    ASSIGN_OR_RETURN(const bool last, pages->Next(page));
    held.Resize(last ? 0 : pages->sorted_bytes());
    Response response = shape(std::move(page), pages->revision(), last);
    // Release the files of the view without waiting for the last page to be sent.
    if (last) pages = nullptr;
    return response;
  };
  while (true) {
    CO_ASSIGN_OR_RETURN(Response page, co_await RunRead(parts_.reads, read_request, read));
    read_request.known_bytes = parts_.options.request_bytes_max;
    const bool taken = co_await Await<bool>(
        [&](auto on_written) { writer->Write(std::move(page), std::move(on_written)); });
    if (!taken || pages == nullptr) co_return absl::OkStatus();
  }
}

}  // namespace kv::api
