#include "server/services/middleware/new_voter.h"

#include <memory>
#include <string>
#include <utility>

#include "server/rpc/errors.h"

namespace kv::api {
namespace {

// The leader looks for learners to promote once a second.
constexpr absl::Duration kVoteWait = absl::Seconds(3);
constexpr absl::Duration kVoteCheckInterval = absl::Milliseconds(50);

using StartMethod = decltype(RpcMethod::start);

// Wraps the client's call on a learner, and holds back the refusal "not supported for learner". A
// method sends this refusal before it reads or writes any message, so it can be started again.
class LearnerCall final : public RpcCall, public std::enable_shared_from_this<LearnerCall> {
 public:
  LearnerCall(ServiceContext* context, std::shared_ptr<const StartMethod> start,
              std::shared_ptr<RpcCall> client, std::string message)
      : context_(context),
        start_(std::move(start)),
        client_(std::move(client)),
        message_(std::move(message)) {
    call_ = client_->call();
  }

  void Send(Outgoing outgoing) override {
    if (outgoing.status != Refusal()) return client_->Send(std::move(outgoing));
    context_->CatchUp([self = shared_from_this()](const absl::Status& caught_up) {
      self->DecideOnLoop(caught_up.ok() ? kVoteWait : absl::ZeroDuration());
    });
  }
  void Fail(absl::Status status) override { client_->Fail(std::move(status)); }
  void Read(Next next) override { client_->Read(std::move(next)); }
  void OnGone(Task task) override { client_->OnGone(std::move(task)); }
  void Post(Task task) override { client_->Post(std::move(task)); }

 private:
  static absl::Status Refusal() { return ToStatus(Error::kNotSupportedForLearner); }

  void DecideOnLoop(absl::Duration wait) {
    Post([self = shared_from_this(), wait] { self->Decide(wait); });
  }

  // `wait` is how much longer the call may wait for the promotion of this member.
  void Decide(absl::Duration wait) {
    const bool wanted = call_.client_waits() && !context_->stopping();
    if (wanted && !context_->learner()) return (*start_)(client_, std::move(message_));
    // The member may have become a voter since the check above.
    const bool votes_soon = context_->added_as_voter() || !context_->learner();
    if (wanted && votes_soon && wait > absl::ZeroDuration()) {
      return context_->After(kVoteCheckInterval, [self = shared_from_this(), wait] {
        self->DecideOnLoop(wait - kVoteCheckInterval);
      });
    }
    client_->Send(OnlyStatus(Refusal()));
  }

  ServiceContext* const context_;
  const std::shared_ptr<const StartMethod> start_;
  const std::shared_ptr<RpcCall> client_;
  std::string message_;
};

}  // namespace

RpcMethod ServeAsNewVoter(ServiceContext* context, RpcMethod method) {
  auto start = std::make_shared<const StartMethod>(std::move(method.start));
  method.start = [context, start](std::shared_ptr<RpcCall> call, std::string message) {
    if (context->learner())
      call = std::make_shared<LearnerCall>(context, start, std::move(call), message);
    (*start)(std::move(call), std::move(message));
  };
  return method;
}

}  // namespace kv::api
