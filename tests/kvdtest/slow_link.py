"""Long or narrow links: a TCP proxy that delays bytes and limits their rate, and a packet router."""

import collections
import contextlib
import fcntl
import heapq
import itertools
import os
import select
import socket
import struct
import threading
import time

from kvdtest.cluster import Cluster
from kvdtest.ports import free_ports

PIECE = 16 << 10
HELD = 256 << 10  # Bytes in one direction, besides those that the delay itself holds.


class Direction:
    """Carries the bytes of one connection from `source` to `target`."""

    def __init__(self, source, target, link, flowing=None):
        self.source, self.target, self.link, self.flowing = source, target, link, flowing
        self.pieces = collections.deque()
        self.held = 0
        self.recording = bytearray()
        self.changed = threading.Condition()
        for work in (self.read, self.write):
            threading.Thread(target=work, daemon=True).start()

    def read(self):
        rate = self.link.bytes_per_second or 100e6
        room = HELD + int(self.link.delay * rate)
        data = b"-"
        while data:
            try:
                data = self.source.recv(PIECE)
            except OSError:
                data = b""
            if self.link.records:
                self.recording += data
            with self.changed:
                self.pieces.append((time.monotonic() + self.link.delay, data))
                self.held += len(data)
                self.changed.notify_all()
                self.changed.wait_for(lambda: self.held < room)

    def write(self):
        free_at = 0.0
        while True:
            with self.changed:
                self.changed.wait_for(lambda: self.pieces)
                due, data = self.pieces.popleft()
            if self.link.bytes_per_second:
                free_at = max(free_at, due) + len(data) / self.link.bytes_per_second
                due = free_at
            time.sleep(max(0.0, due - time.monotonic()))
            if self.flowing:
                self.flowing.wait()
            try:
                self.target.sendall(data) if data else self.target.shutdown(socket.SHUT_WR)
            except OSError:
                data = b""
            with self.changed:
                self.held -= len(data)
                self.changed.notify_all()
            if not data:
                return


class SlowLink:
    """Passes connections to `port` on to `target`, another port of `host`, until the process ends."""

    def __init__(self, port, target, delay=0.0, bytes_per_second=0, records=False, host="127.0.0.1"):
        self.host = host
        self.flowing = threading.Event()  # Clear it to stall all connections.
        self.flowing.set()
        self.records = records
        self.recordings = []  # For each connection: the bytes of the caller, and those of the callee.
        self.target, self.delay, self.bytes_per_second = target, delay, bytes_per_second
        self.listener = socket.create_server((host, port))
        threading.Thread(target=self.accept, daemon=True).start()

    def next_target(self):
        return self.target

    def accept(self):
        while True:
            caller, _ = self.listener.accept()
            try:
                callee = socket.create_connection((self.host, self.next_target()))
            except OSError:
                caller.close()
                continue
            for end in (caller, callee):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            there, back = Direction(caller, callee, self, self.flowing), Direction(callee, caller, self, self.flowing)
            self.recordings.append((there.recording, back.recording))


def distant_cluster(**link):
    """Three members that reach each other only through slow links."""
    cluster = Cluster(3)
    for member in cluster.members:
        (member.advertised_peer_port,) = free_ports(1)
        SlowLink(member.advertised_peer_port, member.peer_port, **link)
    return cluster


class Router:
    """Forwards IPv4 packets between TUN devices. Unlike SlowLink, it can delay or drop traffic by its source and
    destination, and a dropped packet gets no response, as when a site loses power.

    `delay(source, destination)` gets two device names, and returns the one-way delay in seconds, or None to drop.
    """

    def __init__(self, addresses, delay):
        """`addresses` maps the name of each device to create to the address that is behind it."""
        self.delay, self.names, self.devices = delay, {}, {}
        for name, address in addresses.items():
            device = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(device, 0x400454CA, struct.pack("16sH22x", name.encode(), 0x1001))  # TUNSETIFF, TUN | NO_PI
            self.names[device], self.devices[socket.inet_aton(address)] = name, device
        threading.Thread(target=self.forward, daemon=True).start()

    def forward(self):
        queue, order = [], itertools.count()
        while self.names:
            timeout = max(0.0, queue[0][0] - time.monotonic()) if queue else None
            for source in select.select(self.names, [], [], timeout)[0]:
                try:
                    packet = os.read(source, 1 << 16)
                except OSError:  # The device has disappeared with its namespace.
                    del self.names[source]
                    continue
                target = self.devices.get(packet[16:20])
                if target in self.names and (delay := self.delay(self.names[source], self.names[target])) is not None:
                    heapq.heappush(queue, (time.monotonic() + delay, next(order), target, packet))
            while queue and queue[0][0] <= time.monotonic():
                with contextlib.suppress(OSError):
                    os.write(*heapq.heappop(queue)[2:])
