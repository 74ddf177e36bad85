#include "client/kvctl/cli/terminal.h"

#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/etcd_quirks.h"

namespace kv::kvctl {

bool Interactive() {
  static const bool both = isatty(STDIN_FILENO) != 0 && isatty(STDOUT_FILENO) != 0;
  return both && !Quirks().ignores_terminal;
}

bool SupportsColour(int descriptor) {
  return isatty(descriptor) != 0 && EnvironmentVariable("NO_COLOR").empty() &&
         EnvironmentVariable("TERM") != "dumb" && !Quirks().ignores_terminal;
}

bool OutputIsPiped() {
  struct stat output{};
  return fstat(STDOUT_FILENO, &output) == 0 && S_ISFIFO(output.st_mode);
}

size_t TerminalWidth() {
  constexpr size_t kUsualWidth = 80;
  if (!Interactive()) return 0;
  winsize size{};
  return ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0 ? size.ws_col
                                                                         : kUsualWidth;
}

}  // namespace kv::kvctl
