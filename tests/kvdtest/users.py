"""A gRPC client for the tests of users and roles, and what they need to make tokens."""

import base64
import json
import subprocess

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from kvdtest.grpc_client import DATA, Connection, envelope, frame
from kvdtest.protos import message_class, request_for

TRAILER = "kvd-error-bin"
READ, WRITE, READWRITE = range(3)
DENIED = "etcdserver: permission denied"
ANONYMOUS = "etcdserver: user name is empty"
INVALID = "etcdserver: invalid auth token"


def ask_again(connection, request):
    """Sends a further request on the stream of Client.open, and returns the next answer."""
    connection.send(frame(DATA, 0, 1, envelope(request)))
    return connection.read_answer()


class Client:
    def __init__(self, member, token=None, tls=None):
        self.member, self.token, self.tls = member, token, tls

    def at(self, member):
        return Client(member, self.token, self.tls)

    def open(self, method, request, close=True):
        """Begins a call, and returns its connection. `method`: a path, or Service/Method of etcdserverpb.
        `request`: a message, or its fields as a dict."""
        connection = Connection(self.member.endpoint, tls=self.tls)
        path = method if method.startswith("/") else f"/etcdserverpb.{method}"
        if isinstance(request, dict):
            request = request_for(path, **request)
        extra = [("token", self.token)] if self.token else []
        connection.send(
            connection.request(path, request, close=close and not path.endswith("Watch/Watch"), extra=extra)
        )
        return connection

    def ask(self, method, /, **fields):
        """Returns the first answer: a message, or the text of an error."""
        with self.open(method, fields) as connection:
            return connection.read_answer()

    def error(self, method, /, **fields):
        """Makes a call that must fail, and returns its kvd.v1.ErrorDetails as they look in JSON."""
        with self.open(method, fields) as connection:
            while not isinstance(connection.read_answer(), str):
                pass
            details = message_class("kvd.v1.ErrorDetails").FromString(base64.b64decode(connection.headers[TRAILER]))
        return MessageToDict(details, preserving_proto_field_name=True)

    def do(self, method, /, **fields):
        answer = self.ask(method, **fields)
        assert isinstance(answer, Message), f"{method}: {answer}"
        return answer

    def login(self, user, password=None):
        return Client(
            self.member,
            self.do("Auth/Authenticate", name=user, password=password or f"{user}-password").token,
            self.tls,
        )

    def add_user(self, name, *permissions):
        """Adds a user and a role of this name. A permission is (type, key, range end)."""
        self.do("Auth/UserAdd", name=name, password=f"{name}-password")
        self.do("Auth/RoleAdd", name=name)
        for permission in permissions:
            self.do("Auth/RoleGrantPermission", name=name, perm=dict(zip(("permType", "key", "range_end"), permission)))
        self.do("Auth/UserGrantRole", user=name, role=name)

    def enable(self):
        """Enables users, and returns a client for root."""
        self.add_user("root")
        self.do("Auth/AuthEnable")
        return self.login("root")


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def jwt(claims, *signer, algorithm="RS256", **header):
    """`signer`: the options of `openssl dgst`, such as -sign FILE."""
    text = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": algorithm, **header}, claims))
    command = ["openssl", "dgst", f"-sha{algorithm[2:]}", "-binary", *signer]
    return f"{text}.{base64url(subprocess.check_output(command, input=text.encode())) if signer else ''}"
