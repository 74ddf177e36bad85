#include "server/api/services/middleware/new_voter.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "server/api/rpc/errors.h"

namespace kv::api {
namespace {

// How long a call waits for this learner's promotion. The leader looks for learners to promote once
// a second.
constexpr absl::Duration kPromotionTimeout = absl::Seconds(3);
constexpr absl::Duration kPromotionPollInterval = absl::Milliseconds(50);

// Wraps a call on a learner. If the method fails with kNotSupportedForLearner, the wrapper holds
// the error back and restarts the method once this member has been promoted. Restarting is safe,
// because methods send this error before they read or write a message.
class LearnerCall final : public RpcCall, public std::enable_shared_from_this<LearnerCall> {
 public:
  LearnerCall(ServiceContext* context, std::shared_ptr<const RpcMethod> method,
              std::shared_ptr<RpcCall> client, std::string message)
      : context_(context),
        method_(std::move(method)),
        client_(std::move(client)),
        message_(std::move(message)) {
    call_ = client_->call();
  }

  void Send(ResponsePart outgoing) override {
    if (outgoing.status != LearnerError()) return client_->Send(std::move(outgoing));
    context_->CatchUp([self = shared_from_this()](const absl::Status& caught_up) {
      // Wait for at most a third of the timeout, so that the client has time to try other
      // endpoints.
      const absl::Duration wait = std::min(kPromotionTimeout, self->call_.timeout / 3);
      self->DecideOnLoop(caught_up.ok() ? wait : absl::ZeroDuration());
    });
  }
  void Fail(absl::Status status) override { client_->Fail(std::move(status)); }
  void Read(Next next) override { client_->Read(std::move(next)); }
  void OnCancel(Task task) override { client_->OnCancel(std::move(task)); }
  void Post(Task task) override { client_->Post(std::move(task)); }

 private:
  static absl::Status LearnerError() { return ToStatus(Error::kNotSupportedForLearner); }

  void DecideOnLoop(absl::Duration wait) {
    Post([self = shared_from_this(), wait] { self->Decide(wait); });
  }

  // Restarts the method if this member is now a voter. Otherwise polls for up to `wait` if a
  // promotion is expected, and then rejects the call.
  void Decide(absl::Duration wait) {
    const bool still_wanted = call_.client_waits() && !context_->stopping();
    if (still_wanted && !context_->learner()) return method_->start(client_, std::move(message_));
    // Read learner() again, because the promotion may have been applied since the last check.
    const bool promotion_expected = context_->added_as_voter() || !context_->learner();
    if (still_wanted && promotion_expected && wait >= kPromotionPollInterval) {
      return context_->After(kPromotionPollInterval, [self = shared_from_this(), wait] {
        self->DecideOnLoop(wait - kPromotionPollInterval);
      });
    }
    // etcd's client retries a rejected request on another member, but resumes a stream only after
    // UNAVAILABLE, so use that code for streams.
    const bool resumes = promotion_expected && method_->takes_stream;
    client_->Send(
        OnlyStatus(resumes ? absl::UnavailableError(LearnerError().message()) : LearnerError()));
  }

  ServiceContext* const context_;
  const std::shared_ptr<const RpcMethod> method_;
  const std::shared_ptr<RpcCall> client_;
  std::string message_;
};

}  // namespace

RpcMethod RetryAfterPromotion(ServiceContext* context, RpcMethod method) {
  auto inner = std::make_shared<const RpcMethod>(method);
  method.start = [context, inner](std::shared_ptr<RpcCall> call, std::string message) {
    if (context->learner())
      call = std::make_shared<LearnerCall>(context, inner, std::move(call), message);
    inner->start(std::move(call), std::move(message));
  };
  return method;
}

}  // namespace kv::api
