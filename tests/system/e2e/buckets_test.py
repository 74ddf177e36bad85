"""Tests buckets with Object Lock, encryption, odd names, proxies and roles."""

import base64
import contextlib
import http.server
import select
import socket
import ssl
import threading

import pytest

from kvdtest.backups import (
    LARGE_REQUESTS,
    NO_KEYS,
    backup,
    chains,
    environment,
    exported,
    flags,
    put_large,
    refusal,
    replace,
    single,
    write,
)
from kvdtest.certificates import Authority
from kvdtest.cluster import await_condition
from kvdtest.s3_servers import PRIVATE, FakeS3

pytestmark = pytest.mark.usefixtures("s3_credentials")


DEAD = "http://127.0.0.1:1"


class Tunnel(http.server.BaseHTTPRequestHandler):
    """A proxy with a password that connects every host to the server's `target`."""

    def log_message(self, *_):
        pass

    def do_CONNECT(self):
        if self.headers["Proxy-Authorization"] != "Basic " + base64.b64encode(f"me:{PRIVATE}".encode()).decode():
            return self.send_error(407)
        self.server.hosts.add(self.path)
        with socket.create_connection(self.server.target) as far, contextlib.suppress(ConnectionError):
            self.send_response(200)
            self.end_headers()
            other = {far: self.connection, self.connection: far}
            while data := (ready := select.select(other, [], [])[0][0]).recv(1 << 16):
                other[ready].sendall(data)


class Bucket:
    """A fake S3, and a member that is not started yet."""

    def __init__(self, stack):
        self.s3, self.cluster = stack.enter_context(FakeS3()), stack.enter_context(single([LARGE_REQUESTS]))
        self.token = self.cluster.folder / "token"
        self.token.write_text(self.s3.web_token + "\n")

    def back_up(self, url, **variables):
        """The member, its verification process and kvctl must all reach the bucket."""
        self.reaches(url, **variables)
        self.cluster.members[0].start(*flags(url, verify="1h"), prefix=environment(**variables))
        self.cluster.await_healthy()
        write(self.cluster, "put", "k", "v")
        await_condition("a verification", lambda: self.s3.count("PUT .*/verified/"))
        backup("verify", url, **variables)

    def reaches(self, url, **variables):
        assert "no backup found" in refusal("list", url, **variables)

    def check_role(self, **variables):
        """The proxy is dead, and only the bucket is an exception."""
        s3 = self.s3
        self.back_up(
            s3.url.replace("127.0.0.1", "localhost"), **NO_KEYS, **variables, http_proxy=DEAD, no_proxy="localhost"
        )
        issued = set(s3.accounts)
        write(self.cluster, "put", "k", "with the same credentials")
        assert set(s3.accounts) == issued
        s3.role_seconds, s3.web_token = 1, f"new {PRIVATE}"
        replace(self.token, s3.web_token)
        s3.fault = lambda r: r.key_id in issued and (400, "ExpiredToken")
        write(self.cluster, "put", "k", "after a refusal")
        count = len(s3.accounts)
        await_condition("a renewal without a refusal", lambda: len(s3.accounts) > count)
        assert PRIVATE not in self.cluster.members[0].log()


@pytest.fixture
def bucket(stack):
    return Bucket(stack)


@pytest.mark.core
def test_each_upload_and_part_has_a_checksum(bucket):
    sums = []
    bucket.s3.fault = lambda r: r.command == "PUT" and sums.append(r.headers["Content-MD5"])
    bucket.back_up(bucket.s3.url)
    put_large(bucket.cluster)
    await_condition("a second part", lambda: bucket.s3.count("partNumber=2"))
    assert None not in sums


def test_only_requests_that_create_an_object_ask_for_encryption(bucket):
    seen, name, key = set(), "x-amz-server-side-encryption", "arn:aws:kms:us-east-1:1:alias/kvd"
    bucket.s3.fault = lambda r: seen.add(
        (
            r.command in ("PUT", "POST") and "uploadId" not in r.query,
            r.headers[name],
            r.headers[f"{name}-aws-kms-key-id"],
        )
    )
    bucket.back_up(f"{bucket.s3.url}&sse=aws:kms&sse-kms-key-id={key}")
    put_large(bucket.cluster)
    await_condition("a multipart upload", lambda: bucket.s3.count("POST .*uploadId"))
    assert seen == {(True, "aws:kms", key), (False, None, None)}
    assert chains(f"{bucket.s3.url}&sse=AES256")
    for wrong in "sse=", "sse=rot13", "sse=AES256&sse-kms-key-id=k", "sse=aws:kms&sse-kms-key-id=a%0Ab":
        assert "use sse=AES256" in backup("list", f"{bucket.s3.url}&{wrong}", status=128)


def test_a_prefix_is_literal_and_an_endpoint_has_a_path(bucket):
    prefix, bucket.s3.root = "env=prod/a+b c/100%41/gr\xfc\xdf//../me@x:1/<&#>,*'", "/t=1/a b"
    url = f"s3://backups/{prefix}/?prefix=why%3F&endpoint={bucket.s3.endpoint.upper()}/t=1/a%20b/"
    bucket.back_up(url)
    assert {key.partition("?/")[0] for key in list(bucket.s3.objects)} == {f"{prefix}/why"}
    assert exported(url) == {"k": b"v"}
    assert "control characters" in backup("list", bucket.s3.url.replace("some", "a\nb"), status=128)


def test_a_proxy_carries_only_the_requests_to_s3_and_sts(bucket, stack):
    authority, tls = Authority(bucket.cluster.folder / "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    aws = "s3.us-east-1.amazonaws.com"
    pair = authority.issue("s3", f"DNS:*.{aws},DNS:{aws},DNS:sts.invalid")
    tls.load_cert_chain(pair.cert, pair.key)
    bucket.s3.socket = tls.wrap_socket(bucket.s3.socket, server_side=True)
    proxy = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Tunnel))
    proxy.target, proxy.hosts = bucket.s3.server_address, set()
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    stack.callback(proxy.shutdown)
    variables = dict(
        NO_KEYS,
        HTTPS_PROXY=f"http://me:{PRIVATE}@127.0.0.1:{proxy.server_port}",
        https_proxy="",
        no_proxy="other",
        AWS_CA_BUNDLE=authority.cert,
        AWS_WEB_IDENTITY_TOKEN_FILE=bucket.token,
        AWS_ROLE_ARN=bucket.s3.role,
        AWS_ENDPOINT_URL_STS="https://sts.invalid/sts",
    )
    bucket.back_up("s3://backups?style=path", **variables)
    for name in "with.dot", "Upper", "plain":
        refusal("list", f"s3://{name}", **variables)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("https_proxy", variables["HTTPS_PROXY"])
        patch.setenv("no_proxy", "other")
        bucket.cluster.kvctl("get", "k", "--count-only")
    assert proxy.hosts == {f"{aws}:443", f"plain.{aws}:443", "sts.invalid:443"}


def test_no_proxy_names_the_exceptions(bucket):
    url, port = bucket.s3.url.replace("127.0.0.1", "localhost") + "&style=host", bucket.s3.server_port
    proxy = dict(http_proxy=DEAD, no_proxy="")
    for others in "", "host", "localhost:1":
        assert "proxy" in refusal("list", url, **proxy, NO_PROXY=others)
    for these in "a,*", "a, localhost", ".localhost", "*.localhost", f"backups.localhost:{port}":
        bucket.reaches(url, **proxy, NO_PROXY=these)
    bucket.reaches(bucket.s3.url, **proxy, NO_PROXY="127.0.0.0/8")
    for wrong in f"http://me:{PRIVATE}@host:port", f"odd://me:{PRIVATE}@host":
        assert "invalid proxy URL" in refusal("list", url, http_proxy=wrong, no_proxy="other")


def test_the_role_of_an_instance(bucket):
    bucket.check_role(AWS_EC2_METADATA_SERVICE_ENDPOINT=bucket.s3.endpoint + "/")


def test_the_role_of_a_container(bucket):
    bucket.check_role(
        AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{bucket.s3.endpoint}/v1/credentials",
        AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=bucket.token,
        AWS_CONTAINER_AUTHORIZATION_TOKEN="wrong",
    )


def test_a_wrong_setting_does_not_lead_to_the_role_of_the_instance(bucket):
    def refused(reason, **variables):
        assert reason in refusal(
            "list", bucket.s3.url, **NO_KEYS, **variables, AWS_EC2_METADATA_SERVICE_ENDPOINT=bucket.s3.endpoint
        )

    refused("disabled by", AWS_EC2_METADATA_DISABLED="True")
    refused("correct AWS_PROFILE", AWS_PROFILE="misspelled")
    for token, reason in (PRIVATE, "HTTP 401"), ("a\nb: c", "more than one line"):
        refused(
            reason,
            AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{bucket.s3.endpoint}/v1",
            AWS_CONTAINER_AUTHORIZATION_TOKEN=token,
        )
    for url in "http://far.invalid/v1", "http://127.0.0.1.invalid", "http://localhost:80@far.invalid/", "x":
        refused("must use HTTPS, loopback", AWS_CONTAINER_CREDENTIALS_FULL_URI=url)
    assert len(bucket.s3.accounts) == 1
