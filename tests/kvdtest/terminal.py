"""Runs a program in a pseudo-terminal, as a person would."""

import os
import re
import signal

import pexpect
import pytest

from kvdtest.environment import TIMEOUT


class Terminal:
    """A process whose standard files are a terminal. `redirect` can replace them, for example "< /dev/null"."""

    def __init__(self, command, columns=80, env=None, redirect="", cwd=None):
        self.process = pexpect.spawn(
            "sh",
            ["-c", f'exec "$@" {redirect}', "-", *map(str, command)],
            cwd=cwd,
            dimensions=(24, columns),
            env={**os.environ, "TERM": "xterm", "NO_COLOR": "", **(env or {})},
            timeout=TIMEOUT,
            use_poll=True,
        )
        self.raw, self.code = b"", None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill(signal.SIGKILL)
        self.process.wait()
        self.process.close()

    @property
    def text(self):
        """The output without colours, and without what was erased."""
        text = self.raw.decode(errors="replace").replace("\r\n", "\n")
        return re.sub(r"\033\[[0-9;?]*[a-zA-Z]", "", re.sub(r"[^\n]*\r\033\[K", "", text))

    def read(self):
        """Returns False when the terminal is closed."""
        try:
            self.raw += self.process.read_nonblocking(1 << 16)
        except pexpect.EOF:
            return False
        except pexpect.TIMEOUT:
            pytest.fail(f"no more output after:\n{self.text}")
        return True

    def expect(self, text):
        while text not in self.text:
            assert self.read(), f"the program has ended without {text!r}:\n{self.text}"

    def type(self, text):
        self.process.send(text)

    def finish(self):
        while self.read():
            pass
        status = self.process.wait()
        self.code = -self.process.signalstatus if status is None else status
        return self
