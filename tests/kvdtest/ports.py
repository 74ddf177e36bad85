"""Reserves TCP ports among all test processes of this machine."""

import contextlib
import random
import socket

# An abstract Unix socket reserves each port. The kernel frees it even if the process is killed.
reservations = []


@contextlib.contextmanager
def releasing_ports():
    """At the end of the block, releases the ports that were reserved in it."""
    earlier = len(reservations)
    yield
    while len(reservations) > earlier:
        reservations.pop().close()


def free_ports(count):
    """Returns ports that no running test uses. They are below the kernel's range for
    outgoing connections."""
    ports = []
    while len(ports) < count:
        port = random.randrange(10000, 32000)
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0kvd test port {port}")
            with socket.socket() as sock:
                sock.bind(("127.0.0.1", port))
        except OSError:
            reservation.close()
            continue
        reservations.append(reservation)
        ports.append(port)
    return ports
