// Streams the result of a range in pages. A reading thread reads the next page when the client has
// taken the previous one. So a client that stops reading only holds one page in memory, and the
// files that its view needs. A sorted result is in memory as a whole, and counts as the client's.
#pragma once

#include <memory>
#include <utility>

#include "absl/status/status.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/http/client_memory.h"
#include "server/kv/kv_machine.h"
#include "server/rpc/call.h"
#include "server/rpc/errors.h"
#include "server/services/common/context.h"

namespace kv::api {

// Deletes itself when the stream has ended.
template <typename Response>
class PageStream {
 public:
  // Makes the message of a page. All pages are read at `revision`. Only the last has a header.
  using Shape = Response (*)(const ServiceContext& context, etcdserverpb::RangeResponse page,
                             Revision revision, bool last);

  static void Begin(ServiceContext* context, const Call& call, etcdserverpb::RangeRequest request,
                    Shape shape, Writer<Response>* writer) {
    const bool serializable = request.serializable();
    auto stream = std::unique_ptr<PageStream>(
        new PageStream(context, call, std::move(request), shape, writer));
    context->Read(call, serializable, [stream = std::move(stream)](absl::Status status) mutable {
      if (!status.ok()) {
        stream->writer_->Finish(std::move(status));
      } else {
        ReadPage(std::move(stream));
      }
    });
  }

 private:
  PageStream(ServiceContext* context, Call call, etcdserverpb::RangeRequest request, Shape shape,
             Writer<Response>* writer)
      : context_(context),
        call_(std::move(call)),
        request_(std::move(request)),
        shape_(shape),
        writer_(writer) {}

  static void ReadPage(std::unique_ptr<PageStream> self) {
    PageStream& stream = *self;
    stream.context_->reads().Run(
        ReadScheduler::Long(stream.call_),
        [self = std::move(self)](const ShouldContinue& wanted) mutable {
          self->wanted_ = &wanted;
          return OfRead(self->SendPage(self));
        },
        [writer = stream.writer_](absl::Status status) {
          if (!status.ok()) writer->Finish(std::move(status));
        });
  }

  // Takes ownership of `self` only if it returns OK.
  absl::Status SendPage(std::unique_ptr<PageStream>& self) {
    if (call_.require_leader && context_->LeaderLost()) return ToStatus(Error::kNoLeader);
    absl::StatusOr<std::unique_ptr<RangePages>> opened = std::move(pages_);
    if (*opened == nullptr) {
      opened = context_->machine().OpenRange(
          request_, context_->options().request_bytes_max, [this] { return (*wanted_)(); },
          context_->UnpagedBytesMax());
      const bool sorts = request_.sort_target() != etcdserverpb::RangeRequest::KEY;
      if (sorts) held_.Resize(context_->ExpectedBytes(request_));
    }
    // After the view was made (KvMachine::users).
    RETURN_IF_ERROR(context_->PermissionsOf(call_.principal).Check(request_));
    ASSIGN_OR_RETURN(pages_, std::move(opened));
    etcdserverpb::RangeResponse page;
    ASSIGN_OR_RETURN(const bool last, pages_->Next(page));
    held_.Resize(last ? 0 : pages_->sorted_bytes());
    Response response = shape_(*context_, std::move(page), pages_->revision(), last);
    // Release the files of the view before the client takes the last page.
    if (last) pages_ = nullptr;
    Writer<Response>* writer = writer_;
    writer->Write(std::move(response), [last, self = std::move(self)](bool taken) mutable {
      if (last || !taken) {
        self->writer_->Finish(absl::OkStatus());
      } else {
        ReadPage(std::move(self));
      }
    });
    return absl::OkStatus();
  }

  ServiceContext* const context_;
  const Call call_;
  const etcdserverpb::RangeRequest request_;
  const Shape shape_;
  Writer<Response>* const writer_;
  const ShouldContinue* wanted_ = nullptr;  // Of the current page. Each page is a read of its own.
  std::unique_ptr<RangePages> pages_;
  HeldMemory held_{call_.memory};
};

}  // namespace kv::api
