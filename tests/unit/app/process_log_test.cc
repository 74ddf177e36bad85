#include "server/app/process_log.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <catch2/catch_test_macros.hpp>
#include <memory>
#include <string>

#include "base/runtime/thread_runtime.h"

namespace kv {
namespace {

struct Pipe {
  Pipe() {
    REQUIRE(pipe2(ends.data(), O_CLOEXEC) == 0);
    fcntl(ends[1], F_SETPIPE_SZ, 4096);
  }
  ~Pipe() {
    for (const int end : ends) close(end);
  }
  Pipe(const Pipe&) = delete;
  Pipe& operator=(const Pipe&) = delete;

  std::string ReadLine() const {
    std::string line;
    char next = 0;
    while (read(ends[0], &next, 1) == 1 && next != '\n') line += next;
    return line;
  }

  std::array<int, 2> ends{};
};

}  // namespace

TEST_CASE("a log that nobody reads blocks no one, and says how many lines are missing") {
  const Pipe pipe;
  ThreadRuntime runtime;
  LineWriter writer(&runtime, DescriptorOutput(pipe.ends[1]), /*queue_bytes_max=*/1000);
  constexpr int kLines = 1000;
  for (int i = 0; i < kLines; ++i) writer.Write(std::to_string(i) + std::string(50, '.') + "\n");
  writer.Write("the last words\n", LineWriter::WhenFull::kKeep);

  int next = 0;  // The number of the next line, if none is missing.
  bool last_words = false;
  int reports = 0;
  while (next < kLines || !last_words) {
    const std::string line = pipe.ReadLine();
    if (line == "the last words") {
      last_words = true;
    } else if (const size_t at = line.find(" warning "); at != std::string::npos) {
      CHECK(line.ends_with(" log lines were dropped because the log output was blocked"));
      next += std::stoi(line.substr(at + 9));
      ++reports;
    } else {
      REQUIRE(std::stoi(line) == next);
      ++next;
    }
  }
  CHECK(next == kLines);
  CHECK(reports > 0);
}

TEST_CASE("lines that the disk did not take are counted in the log") {
  const int file = open("/dev/full", O_WRONLY | O_CLOEXEC);
  REQUIRE(file >= 0);
  ThreadRuntime runtime;
  LineWriter writer(&runtime, DescriptorOutput(file), /*queue_bytes_max=*/1000);
  writer.Write("lost\n");
  writer.Write("lost, too\n");
  writer.Flush(absl::Minutes(1));
  const Pipe pipe;
  REQUIRE(dup2(pipe.ends[1], file) == file);
  writer.Write("written\n");
  CHECK(pipe.ReadLine().ends_with(
      " warning 2 log lines could not be written: No space left on device"));
  CHECK(pipe.ReadLine() == "written");
  writer.Flush(absl::Minutes(1));
  close(file);
}

}  // namespace kv
