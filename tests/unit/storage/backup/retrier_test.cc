#include "storage/objects/retrier.h"

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <string>
#include <utility>
#include <vector>

namespace kv::objects {
namespace {

// A server that returns `error` until `up_at`, in simulated time.
struct FailingServer {
  explicit FailingServer(bool waits)
      : retrier({.waits = waits, .warn = [this](std::string_view) { ++warnings; }}, &cancelled,
                {.now = [this] { return now; },
                 .sleep =
                     [this](absl::Duration delay) {
                       now += delay;
                       cancelled = now >= cancel_at;
                     },
                 .random = [this] { return random; }}) {}

  absl::Status Request(absl::Duration min_delay = {}) {
    attempts.clear();
    const auto attempt = [this] {
      attempts.push_back(absl::ToInt64Milliseconds(now));
      return now < up_at ? error : absl::OkStatus();
    };
    return retrier.Run(attempt, min_delay);
  }

  absl::Status error = absl::UnavailableError("503");
  absl::Duration now;
  absl::Duration up_at = absl::InfiniteDuration();
  absl::Duration cancel_at = absl::InfiniteDuration();
  double random = 1;
  int warnings = 0;
  std::vector<int64_t> attempts;  // In milliseconds.
  std::atomic<bool> cancelled = false;
  Retrier retrier;
};

TEST_CASE("a restore backs off exponentially for a minute, once per outage") {
  FailingServer server(/*waits=*/true);
  CHECK(server.Request() == server.error);
  CHECK(server.attempts == std::vector<int64_t>{0, 100, 300, 700, 1500, 3100, 6300, 12'700, 22'700,
                                                32'700, 42'700, 52'700, 62'700});
  CHECK(server.warnings == 1);
  CHECK(server.Request() == server.error);
  CHECK(server.attempts.size() == 4);
  server.up_at = server.now;
  CHECK(server.Request().ok());
  server.up_at = server.now + absl::Minutes(1);
  CHECK(server.Request().ok());
}

TEST_CASE("jitter shortens the pauses by up to half, but not the minute") {
  FailingServer server(/*waits=*/true);
  server.random = 0;
  server.up_at = absl::Minutes(1);
  CHECK(server.Request().ok());
  CHECK(server.attempts.at(3) == 350);
}

TEST_CASE("other callers give up quickly, and retry a write only once per second") {
  FailingServer server(/*waits=*/false);
  CHECK(server.Request(absl::Seconds(1)) == server.error);
  CHECK(server.attempts == std::vector<int64_t>{0, 1000, 2000, 3000});
  CHECK(server.warnings == 0);
}

TEST_CASE("a lost connection is an outage only if the server has responded before") {
  FailingServer server(/*waits=*/true);
  const absl::Status refused = kNoResponseTag.AddTo(absl::UnavailableError("connection refused"));
  server.error = refused;
  CHECK(server.Request() == refused);
  CHECK(server.now == absl::Milliseconds(700));
  server.error = absl::PermissionDeniedError("403");
  CHECK(server.Request() == server.error);
  CHECK(server.attempts.size() == 1);
  server.error = refused;
  server.up_at = server.now + absl::Minutes(1);
  CHECK(server.Request().ok());
}

TEST_CASE("a cancellation ends a long pause") {
  FailingServer server(/*waits=*/true);
  server.cancel_at = absl::Seconds(25);
  CHECK(absl::IsCancelled(server.Request()));
  CHECK(server.now == server.cancel_at);
}

}  // namespace
}  // namespace kv::objects
