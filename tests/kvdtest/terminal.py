"""Runs a program in a pseudo-terminal, as a person would."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios

from cluster import PATIENCE


class Terminal:
    """A process whose standard files are a terminal, unless `stdin` or `stdout` replace them."""

    def __init__(self, command, columns=80, env=None, stdin=None, stdout=None, cwd=None):
        self.master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("4H", 24, columns, 0, 0))
        environment = {**os.environ, "TERM": "xterm", "NO_COLOR": "", **(env or {})}
        self.process = subprocess.Popen(
            ["setsid", "--wait", *([] if stdin else ["--ctty"]), *map(str, command)], env=environment, cwd=cwd,
            stdin=stdin or slave, stdout=stdout or slave, stderr=slave)
        os.close(slave)
        self.raw = b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.master)

    @property
    def text(self):
        """The output without colours, and without what was erased."""
        text = self.raw.decode(errors="replace").replace("\r\n", "\n")
        return re.sub(r"\033\[[0-9;?]*[a-zA-Z]", "", re.sub(r"[^\n]*\r\033\[K", "", text))

    def read(self):
        """Returns False when the terminal is closed."""
        assert select.select([self.master], [], [], PATIENCE)[0], f"no more output after:\n{self.text}"
        try:
            more = os.read(self.master, 1 << 16)
        except OSError:
            more = b""
        self.raw += more
        return bool(more)

    def expect(self, text):
        while text not in self.text:
            assert self.read(), f"the program has ended without {text!r}:\n{self.text}"

    def type(self, text):
        os.write(self.master, text.encode())

    def finish(self):
        while self.read():
            pass
        self.code = self.process.wait(PATIENCE)
        return self
