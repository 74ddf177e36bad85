"""Attacks on logins, by a stranger and by a user with a single right."""

import select
import socket
import sys
import threading
import time

from google.protobuf.message import Message

from kvdtest.cluster import await_condition
from kvdtest.environment import STRICT
from kvdtest.grpc_client import Connection
from kvdtest.protos import etcd
from kvdtest.siege import Siege
from kvdtest.users import READ, WRITE, Client, jwt


def flood(member, method, request, token=""):
    """Sends a thousand calls a second from another address, for five seconds. Returns the thread."""

    def attack():
        connections = [
            Connection(socket.create_connection(("127.0.0.1", member.client_port), 60, ("127.0.0.2", 0)))
            for _ in range(20)
        ]
        for _ in range(250):
            for each in connections:
                each.send(each.request(f"/etcdserverpb.{method}", request, extra=[("token", token)]))
            time.sleep(0.02)
        for each in connections:
            each.socket.close()

    thread = threading.Thread(target=attack)
    thread.start()
    return thread


def test_a_thousand_wrong_passwords_a_second():
    with Siege(users=True) as siege:
        member = siege.cluster.members[0]
        attack = flood(member, "Auth/Authenticate", etcd.AuthenticateRequest(name="root", password="wrong"))
        longest = 0
        while attack.is_alive():
            began = time.monotonic()
            # A typo takes as long as the first login after a start.
            assert "authentication failed" in Client(member).ask("Auth/Authenticate", name="root", password="typo")
            Client(member).login("root")
            longest = max(longest, time.monotonic() - began)
        print(f"longest login: {longest:.2f} s", file=sys.stderr)
        if STRICT:
            assert longest < 1


def test_eight_wrong_passwords_from_each_of_many_addresses(stack):
    with Siege(users=True) as siege:
        member = siege.cluster.members[0]

        def send(number, passwords):
            each = stack.enter_context(
                Connection(socket.create_connection(("127.0.0.1", member.client_port), 60, (f"127.0.1.{number}", 0)))
            )
            each.send(
                b"".join(
                    each.request(
                        "/etcdserverpb.Auth/Authenticate", etcd.AuthenticateRequest(name="root", password=password)
                    )
                    for password in passwords
                )
            )
            return each

        def answered():
            """The attackers that have received more than the frames that open a connection."""
            ready = select.select([each.socket for each in attackers], [], [], 0)[0]
            return sum(len(each.recv(100, socket.MSG_PEEK)) > 50 for each in ready)

        attackers = [send(number, [f"wrong{i}" for i in range(8)]) for number in range(1, 189)]
        await_condition("the first answer", answered)
        before = answered()
        # A typo takes as long as the first login after a start.
        assert "authentication failed" in send(250, ["typo"]).read_answer()
        assert isinstance(send(251, ["root-password"]).read_answer(), Message)
        assert answered() - before < 50
        for each in attackers:
            each.socket.close()


def test_forbidden_writes_and_forged_tokens_reach_neither_the_log_nor_the_quota():
    with Siege(users=True, flags=["--quota-backend-bytes=1000000"]) as siege:
        member = siege.cluster.members[0]
        root = Client(member).login("root")
        root.add_user("reader", (READ, "k"))
        reader = root.login("reader")
        reader.ask("KV/Put", key="k", value="x" * 1_000_000)
        for attack in [
            flood(member, "KV/Put", etcd.PutRequest(key="k", value="x" * 1000), token)
            for token in (reader.token, "A" * 100, jwt({"revision": 1e9}))
        ]:
            attack.join()
        assert not root.do("Maintenance/Alarm").alarms
        status = root.do("Maintenance/Status")
        assert status.raftIndex - status.header.revision < 100  # Log entries without a revision.


def test_a_reader_cannot_use_up_the_leases():
    with Siege(users=True, flags=["--quota-backend-bytes=1000000"]) as siege:
        member = siege.cluster.members[0]
        root = Client(member).login("root")
        root.add_user("reader", (READ, "k"))
        root.add_user("writer", (WRITE, "k"))
        reader = root.login("reader")
        with Connection(member.endpoint) as attacker:
            for _ in range(80):  # Enough to fill the quota.
                attacker.send(
                    b"".join(
                        attacker.request(
                            "/etcdserverpb.Lease/LeaseGrant",
                            etcd.LeaseGrantRequest(TTL=3600),
                            extra=[("token", reader.token)],
                        )
                        for _ in range(500)
                    )
                )
                attacker.await_ends(500)
        assert reader.ask("Lease/LeaseGrant", TTL=3600) == "etcdserver: too many requests"
        root.login("writer").do("Lease/LeaseGrant", TTL=3600)
