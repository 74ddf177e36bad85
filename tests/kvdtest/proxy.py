"""A TCP proxy between clients and members that drops, delays and cuts."""

import contextlib
import itertools
import socket
import threading

from kvdtest.ports import free_ports


class Link:
    """One connection through the proxy."""

    def __init__(self, proxy, client, member):
        self.proxy, self.client, self.member = proxy, client, member
        self.server = socket.create_connection(("127.0.0.1", member.client_port))
        self.muted = False
        self.delay_until = None
        self.delayed = b""  # A request that the member has not received yet.
        self.received = 0
        for end in self.client, self.server:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def start(self):
        for work in self.forward_requests, self.forward_responses:
            threading.Thread(target=work, daemon=True).start()

    def forward_requests(self):
        with contextlib.suppress(OSError):
            while data := self.client.recv(1 << 16):
                if self.delay_until:
                    # Dropping the rest hides from the member that the client has canceled the request.
                    if self.delay_until not in self.delayed:
                        self.delayed += data
                    continue
                if self.proxy.mute_at and self.proxy.mute_at in data:
                    self.muted = True
                self.server.sendall(data)
        if not self.delayed:
            self.cut()

    def forward_responses(self):
        with contextlib.suppress(OSError):
            while data := self.server.recv(1 << 16):
                self.received += len(data)
                if self.received > self.proxy.response_bytes_max:
                    self.proxy.cuts += 1
                    break
                if not (self.muted or self.delayed):
                    self.client.sendall(data)
        self.cut()

    def cut(self):
        for end in self.client, self.server:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Proxy:
    """Passes each new connection to the next of `members`, like a Kubernetes Service. It ends with its `with` block."""

    def __init__(self, *members):
        self.members = members
        self.mute_at = None  # A connection that sends these bytes gets no more responses.
        self.response_bytes_max = float("inf")  # A connection is cut when it would get more.
        self.cuts = 0
        self.links = []
        self.lock = threading.Lock()
        (port,) = free_ports(1)
        self.endpoint = f"127.0.0.1:{port}"
        self.listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            for turn in itertools.count():
                client, _ = self.listener.accept()
                with self.lock:
                    try:
                        link = Link(self, client, self.members[turn % len(self.members)])
                    except (OSError, ZeroDivisionError):
                        client.close()
                        continue
                    self.links.append(link)
                    link.start()

    def route(self, *members):
        """Cuts all connections, and passes new ones to these members. Without any, clients can't get through."""
        with self.lock:
            self.members = members
            for link in self.links:
                link.cut()

    def cut(self):
        self.route(*self.members)

    def delay(self, until):
        """Holds back what the open connections send, up to the bytes `until`. That includes the request's headers,
        which can arrive separately and would start its deadline in the member."""
        for link in self.links:
            link.delay_until = until

    def deliver(self):
        (link,) = (link for link in self.links if link.delayed and link.delay_until in link.delayed)
        link.server.sendall(link.delayed)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.route()
        for link in self.links:
            link.client.close()
            link.server.close()
