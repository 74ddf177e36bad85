#include "base/runtime/actor.h"

#include <catch2/catch_test_macros.hpp>

#include <future>
#include <memory>
#include <optional>
#include <utility>

#include "base/runtime/thread_runtime.h"

namespace kv {
namespace {

// A component whose coroutines hold a `token`, which shows when they are destroyed.
struct Component {
  using Callback = absl::AnyInvocable<void(int) &&>;

  Task<> Nap([[maybe_unused]] std::shared_ptr<void> token) {
    co_await actor->Sleep(absl::Hours(1));
    resumed = true;
    co_return absl::OkStatus();
  }
  Task<> Ask([[maybe_unused]] std::shared_ptr<void> token) {
    const int number =
        co_await actor->AwaitOnLoop<int>([&](auto done) { asked.set_value(std::move(done)); });
    resumed = true;
    actor->loop().AssertCurrent();
    co_await actor->Sleep(absl::ZeroDuration());
    actor->loop().AssertCurrent();
    answered.set_value(number);
    co_return absl::OkStatus();
  }
  void AwaitQueuedTasks() {
    std::promise<void> reached;
    const std::future<void> done = reached.get_future();
    actor->Post([reached = std::move(reached)]() mutable { reached.set_value(); });
    done.wait();
  }

  ThreadRuntime runtime;
  std::promise<Callback> asked;
  std::promise<int> answered;
  bool resumed = false;
  std::optional<Actor> actor{std::in_place, runtime, "test"};
};

TEST_CASE("an actor's coroutine resumes on its loop, whichever thread runs the callback") {
  Component component;
  std::future<Component::Callback> asked = component.asked.get_future();
  std::future<int> answered = component.answered.get_future();
  component.actor->Spawn(component.Ask(nullptr));
  asked.get()(7);
  CHECK(answered.get() == 7);
}

TEST_CASE("stopping an actor closes its handle, and then destroys its sleeping coroutines") {
  std::optional<bool> open_at_destruction;
  Component component;
  const auto note = [&, handle = component.actor->handle()](void*) {
    open_at_destruction = handle->With([](Loop&) {});
  };
  component.actor->Spawn(component.Nap(std::shared_ptr<void>(nullptr, note)));
  component.AwaitQueuedTasks();
  CHECK(!open_at_destruction.has_value());
  component.actor->Stop();
  REQUIRE(open_at_destruction.has_value());
  CHECK(!*open_at_destruction);
  CHECK(!component.resumed);
}

TEST_CASE("a callback that outlives its actor destroys the coroutine without resuming it") {
  Component component;
  const auto token = std::make_shared<int>();
  std::future<Component::Callback> asked = component.asked.get_future();
  component.actor->Spawn(component.Ask(token));
  Component::Callback callback = asked.get();
  component.actor.reset();
  CHECK(token.use_count() == 2);
  SECTION("it is called") { std::move(callback)(7); }
  SECTION("it is dropped") { callback = nullptr; }
  CHECK(token.use_count() == 1);
  CHECK(!component.resumed);
}

TEST_CASE("a stopped actor destroys new coroutines at once") {
  Component component;
  const auto token = std::make_shared<int>();
  component.actor->Stop();
  component.actor->Spawn(component.Ask(token));
  CHECK(token.use_count() == 1);
}

}  // namespace
}  // namespace kv
