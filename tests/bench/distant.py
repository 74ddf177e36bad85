"""A cluster on 127.0.0.1 with a delay between each pair of members."""

import contextlib
import os
import pathlib
import socket
import threading
import types

from kvdtest.ports import free_ports
from kvdtest.slow_link import Direction
from servers import Servers


class DistantServers(Servers):
    """Three members, each behind a proxy. `round_trips` has the milliseconds between the members 0 and 1,
    0 and 2, and 1 and 2. Clients connect without a delay."""

    def __init__(self, kind, program, folder, round_trips, priorities=None, production=False):
        self.round_trips, self.priorities = round_trips, priorities
        super().__init__(kind, program, 3, folder, production=production)

    def prepare(self):
        self.advertised_peer = free_ports(3)
        self.listeners = [socket.create_server(("127.0.0.1", port)) for port in self.advertised_peer]
        for number in range(3):
            threading.Thread(target=self.accept, args=[number], daemon=True).start()

    def command(self, number):
        return super().command(number) + ([f"--leader-priority={self.priorities[number]}"] if self.priorities else [])

    def accept(self, number):
        while True:
            try:
                caller, (_, port) = self.listeners[number].accept()
            except OSError:
                return
            try:
                source = self.caller_of(port, self.advertised_peer[number])
                callee = socket.create_connection(("127.0.0.1", self.peer[number]))
            except OSError:
                caller.close()
                continue
            round_trip = 0 if source == number else self.round_trips[source + number - 1]
            link = types.SimpleNamespace(delay=round_trip / 2000, bytes_per_second=0, records=False)
            for one, other in ((caller, callee), (callee, caller)):
                other.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                Direction(one, other, link)

    def caller_of(self, port, target):
        """The member that has connected from `port` to `target`. Only /proc knows, because all have one address."""
        rows = map(str.split, pathlib.Path("/proc/net/tcp").read_text().splitlines())
        names = {f"socket:[{row[9]}]" for row in rows if (row[1][-4:], row[2][-4:]) == (f"{port:04X}", f"{target:04X}")}
        for number, process in enumerate(self.processes):
            for descriptor in pathlib.Path(f"/proc/{process.pid}/fd").glob("*") if process else ():
                with contextlib.suppress(OSError):
                    if os.readlink(descriptor) in names:
                        return number
        raise ConnectionError("the caller has closed its connection")

    def kill(self, number):
        """Kills a member. Its proxy then refuses connections, as the member's machine would."""
        with contextlib.suppress(OSError), self.listeners[number] as listener:
            listener.shutdown(socket.SHUT_RDWR)
        self.processes[number].kill()

    def stop(self):
        for number in range(3):
            self.kill(number)
        super().stop()
