"""Reasons and exit codes of errors that take an unusual path: elections, the JSON gateway and lease renewals."""

import http.client
import json
from contextlib import closing

from kvdtest.json_client import b64
from kvdtest.native import grant, rejected
from kvdtest.users import Client


def post(member, path, request, **headers):
    """Returns the HTTP status, the details in the header, and the body of a failed JSON request."""
    with closing(http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=20)) as connection:
        connection.request("POST", path, json.dumps(request), headers)
        response = connection.getresponse()
        return response.status, json.loads(response.getheader("Kvd-Error", "null")), json.load(response)


def test_rejections_keep_their_reason_and_exit_code(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    member = cluster.leader()
    client = Client(member)
    lease = grant(client)
    deposed = {"leader": {"name": b64("l"), "key": b64("l/1"), "rev": 1, "lease": lease}}
    for path, request, reason, text in [
        ("election/leader", {"name": b64("l")}, "NOT_FOUND", "election: no leader"),
        ("election/proclaim", deposed, "LOCK_LOST", "election: not leader"),
        ("election/proclaim", {}, "INVALID_REQUEST", '"leader" field must be provided'),
        ("election/resign", {}, "INVALID_REQUEST", '"leader" field must be provided'),
        ("election/resign", {"leader": {}}, "INVALID_REQUEST", "etcdserver: key is not provided"),
        ("lock/unlock", {}, "INVALID_REQUEST", "etcdserver: key is not provided"),
    ]:
        assert post(member, "/v3/" + path, request) == (500, rejected(reason), {"code": 2, "message": text})

    assert post(member, "/v3/kv/put", {}, Origin="http://other.invalid")[:2] == (403, rejected("PERMISSION_DENIED"))
    assert post(member, "/v3/kvd/kv/nope", {})[:2] == (404, rejected("UNSUPPORTED"))
    assert "details" not in post(member, "/v3/kv/put?x=/kvd/", {})[2]
    assert post(member, "/v3/%6bvd/kv/get", {"key": b64("none")})[2]["details"] == rejected("KEY_NOT_FOUND")
    assert "base64" in post(member, "/v3/kv/put", {"key": "!"})[2]["message"]
    message = post(member, "/v3/kv/put", {"lease": 1.5})[2]["message"]
    assert "lease" in message and "base64" not in message

    assert cluster.kvctl("compaction", "abc", check=False).returncode == 128
    assert cluster.kvctl("lease", "keep-alive", "--once", "7", check=False).returncode == 1
    client.enable()
    assert cluster.kvctl("lease", "keep-alive", f"{lease:x}", check=False).returncode == 1
