"""S3 servers for tests. Both check signatures, and have one bucket, "backups"."""

import base64
import hashlib
import hmac
import http.server
import json
import re
import secrets
import subprocess
import threading
import time
from urllib.parse import parse_qsl, quote, unquote
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from kvdtest.cluster import await_condition
from kvdtest.ports import free_ports

# Every credential in these tests contains this word, so a search finds it in any encoding.
PRIVATE = "PRIVATE"
KEY_ID, SECRET = f"ID{PRIVATE}", f"se/cret+{PRIVATE}"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
REGION = "us-east-1"


def xml(name, *children, **fields):
    content = "".join(f"<{key}>{escape(str(value))}</{key}>" for key, value in fields.items())
    return f"<{name}>{content}{''.join(children)}</{name}>"


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def etag(data):
    return f'"{sha256(data)[:32]}"'


class Refusal(Exception):
    """Its arguments are an HTTP status and an error code."""


def require(condition, status, code):
    if not condition:
        raise Refusal(status, code)


class Request(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def handle(self):
        try:
            super().handle()
        except ConnectionError:  # Tests kill the clients.
            pass

    def respond(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.resource, _, query = self.path.partition("?")
        self.query = dict(parse_qsl(query, keep_blank_values=True))
        self.cut = False  # Whether the connection breaks in the middle of the response.
        try:
            with self.server.lock:
                services = {"sts": self.assume_role, "latest": self.instance_role, "v1": self.container_role}
                status, body, headers = services.get(self.resource.split("/")[1], self.serve)()
        except Refusal as refusal:  # Like real servers, it repeats credentials.
            (status, code), headers = refusal.args, {}
            body = xml("Error", Code=code, Message=f"{self.headers} {self.body[:300]}")
            body = xml("ErrorResponse", body) if self.resource == "/sts/" else body
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body[: len(body) // 2] if self.cut else body)
        self.close_connection = self.cut

    do_GET = do_PUT = do_POST = do_DELETE = respond

    def assume_role(self):
        form, s3 = dict(parse_qsl(self.body.decode())), self.server
        require(form["Action"] == "AssumeRoleWithWebIdentity" and form["RoleArn"] == s3.role, 403, "AccessDenied")
        require(form["WebIdentityToken"] == s3.web_token, 400, "InvalidIdentityToken")
        given = xml("Credentials", **self.new_credentials("SessionToken"))
        return 200, xml("AssumeRoleWithWebIdentityResponse", xml("AssumeRoleWithWebIdentityResult", given)), {}

    def instance_role(self):
        if (self.command, self.resource) == ("PUT", "/latest/api/token"):
            require(0 < int(self.headers.get("X-aws-ec2-metadata-token-ttl-seconds", 0)) <= 21600, 400, "")
            return 200, self.server.web_token, {}
        require(self.headers["X-aws-ec2-metadata-token"] == self.server.web_token, 401, "")
        role = self.resource.removeprefix("/latest/meta-data/iam/security-credentials/")
        require(role in ("", "kvd"), 404, "")
        return 200, json.dumps(self.new_credentials("Token")) if role else "kvd", {}

    def container_role(self):
        require(self.headers["Authorization"] == self.server.web_token, 401, "")
        return 200, json.dumps(self.new_credentials("Token")), {}

    def new_credentials(self, token_field):
        s3 = self.server
        key_id, token = f"{KEY_ID}{len(s3.accounts)}", f"{secrets.token_hex(600)}/+{PRIVATE}=="
        s3.accounts[key_id] = token
        end = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + s3.role_seconds))
        return {"AccessKeyId": key_id, "SecretAccessKey": SECRET, token_field: token, "Expiration": end}

    def check_signature(self):
        match = re.fullmatch(
            r"AWS4-HMAC-SHA256 Credential=(\w+)/(\S+), ?SignedHeaders=(\S+), ?Signature=(\w+)",
            self.headers.get("Authorization", ""),
        )
        require(match, 403, "AccessDenied")
        self.key_id, scope, signed, signature = match.groups()
        date, names = self.headers["x-amz-date"], sorted(signed.split(";"))
        require(scope == f"{date[:8]}/{REGION}/s3/aws4_request", 400, "AuthorizationHeaderMalformed")
        require(self.key_id in self.server.accounts, 403, "InvalidAccessKeyId")
        require(self.headers["x-amz-security-token"] == self.server.accounts[self.key_id], 400, "InvalidToken")
        require(self.headers["x-amz-content-sha256"] == sha256(self.body), 400, "XAmzContentSHA256Mismatch")
        require(
            all(n in names for n in map(str.lower, self.headers) if re.match("host|x-amz-", n)), 403, "AccessDenied"
        )
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(self.query.items()))
        canonical = "\n".join(
            [
                self.command,
                quote(unquote(self.resource)),
                query,
                *(f"{n}:{self.headers[n]}" for n in names),
                "",
                signed,
                sha256(self.body),
            ]
        )
        key = f"AWS4{SECRET}".encode()
        for text in *scope.split("/"), f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{sha256(canonical.encode())}":
            key = hmac.digest(key, text.encode(), "sha256")
        require(key.hex() == signature, 403, "SignatureDoesNotMatch")

    def serve(self):
        self.check_signature()
        s3, host = self.server, re.match(r"(.*)\.localhost", self.headers["Host"])
        path = unquote(self.resource).removeprefix(s3.root)
        bucket, _, self.key = (host[1] + path if host else path[1:]).partition("/")
        require(bucket == "backups", 404, "NoSuchBucket")
        require(self.command in ("GET", "DELETE") or "Content-Length" in self.headers, 411, "MissingContentLength")
        md5 = base64.b64encode(hashlib.md5(self.body).digest()).decode()
        require(self.headers.get("Content-MD5", md5) == md5, 400, "BadDigest")
        if fault := s3.fault(self):
            raise Refusal(*fault)
        s3.requests.append(f"{self.command} {self.headers['Host']}{self.path}")
        if "uploads" in self.query or "uploadId" in self.query:
            return self.multipart()
        if self.command == "PUT":
            s3.objects[self.key] = self.body
            return 200, "", {}
        if self.command == "DELETE":
            s3.objects.pop(self.key, None)
            return 204, "", {}
        return self.get() if self.key else self.list()

    def get(self):
        require(self.key in self.server.objects, 404, "NoSuchKey")
        data = self.server.objects[self.key]
        first, last = map(int, re.findall(r"\d+", self.headers["Range"]))
        require(first < len(data), 416, "InvalidRange")
        last = min(last, len(data) - 1)
        return 206, data[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(data)}", "ETag": etag(data)}

    def list(self):
        objects, prefix = self.server.objects, self.query["prefix"]
        names = {
            prefix + re.match("[^/]*/?", key[len(prefix) :])[0]
            for key in [*objects, *self.server.empty_folders]
            if key.startswith(prefix) and key > self.query.get("start-after", "")
        }
        names = sorted(name for name in names if "+/=" + name > self.query.get("continuation-token", ""))
        page = names[:2]
        items = [
            xml("CommonPrefixes", Prefix=name)
            if name.endswith("/")
            else xml("Contents", Key=name, Size=len(objects[name]))
            for name in page
        ]
        more = {"NextContinuationToken": "+/=" + page[-1]} if page != names else {}
        return 200, xml("ListBucketResult", *items, IsTruncated=json.dumps(bool(more)), **more), {}

    def multipart(self):
        uploads, upload = self.server.uploads, self.query.get("uploadId", f"+/={secrets.token_hex(8)}")
        if "uploads" in self.query:
            uploads[upload] = {}
            return 200, xml("InitiateMultipartUploadResult", UploadId=upload), {}
        require(upload in uploads, 404, "NoSuchUpload")
        if self.command == "PUT":
            uploads[upload][self.query["partNumber"], etag(self.body)] = self.body
            return 200, "", {"ETag": etag(self.body)}
        stored = uploads.pop(upload)
        if self.command == "DELETE":
            return 204, "", {}
        parts = [stored[p.findtext("PartNumber"), p.findtext("ETag")] for p in ElementTree.fromstring(self.body)]
        require(all(len(part) >= 5 << 20 for part in parts[:-1]), 400, "EntityTooSmall")
        self.server.objects[self.key] = b"".join(parts)
        return 200, xml("CompleteMultipartUploadResult", Key=self.key), {}


class FakeS3(http.server.ThreadingHTTPServer):
    """S3 in memory, with STS at /sts, instance metadata at /latest and container credentials at /v1. A page of a list
    has two names. The host style works with the endpoint localhost, because libcurl resolves *.localhost by itself."""

    def __init__(self, host="127.0.0.1"):
        super().__init__((host, *free_ports(1)), Request)
        self.endpoint = f"http://{host}:{self.server_port}"
        self.url = f"s3://backups/some/prefix?endpoint={self.endpoint}"
        self.root = ""  # The path of the endpoint.
        self.lock = threading.Lock()
        self.objects, self.uploads, self.requests = {}, {}, []
        self.empty_folders = set()  # A versioned bucket keeps listing the folders of deleted objects.
        self.accounts = {KEY_ID: None}  # The session token of each key id.
        self.role, self.role_seconds, self.web_token = "arn:aws:iam::1:role/kvd", 3600, f"web+{PRIVATE}"
        self.fault = lambda request: None  # May return the arguments of a Refusal.
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def count(self, pattern):
        return sum(bool(re.search(pattern, request)) for request in self.requests)


class Seaweed:
    """A real SeaweedFS in one process, with its data and its log in `folder`."""

    def __init__(self, program, folder):
        self.folder = folder
        folder.mkdir()
        # Without identities, the server accepts every request.
        (folder / "s3.json").write_text(
            json.dumps(
                {
                    "identities": [
                        {
                            "name": "kvd",
                            "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
                            "actions": ["Admin"],
                        }
                    ]
                }
            )
        )
        ports = {
            f"{part}.{port}": free_ports(1)[0]
            for part in ("master", "volume", "filer", "s3")
            for port in ("port", "port.grpc")
        }
        self.command = [
            program,
            "-logtostderr",
            "server",
            f"-dir={folder}",
            "-ip=127.0.0.1",
            "-s3",
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
            "-master.volumeSizeLimitMB=256",
            "-volume.max=50",
            "-volume.preStopSeconds=0",
            *(f"-{k}={v}" for k, v in ports.items()),
        ]
        self.endpoint = f"http://127.0.0.1:{ports['s3.port']}"
        self.url = f"s3://backups/some/prefix?endpoint={self.endpoint}"
        self.process = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process:
            self.kill()

    def put(self, path, body=""):
        return self.send("PUT", path, body) is not None

    def list(self, prefix):
        return re.findall("<Key>(.*?)</Key>", self.send("GET", f"/backups?list-type=2&prefix={quote(prefix, safe='')}"))

    def send(self, method, path, body=""):
        """Returns the body of the response, or None after an error."""
        done = subprocess.run(
            [
                "curl",
                "-fsm10",
                "--noproxy",
                "*",
                f"-X{method}",
                "--aws-sigv4",
                f"aws:amz:{REGION}:s3",
                f"-u{KEY_ID}:{SECRET}",
                f"-Hx-amz-content-sha256: {sha256(body.encode())}",
                "-HContent-Type: text/plain",
                "-d",
                body,
                self.endpoint + path,
            ],
            capture_output=True,
            text=True,
        )
        return done.stdout if done.returncode == 0 else None

    def start(self):
        first = self.process is None
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(self.command, cwd=self.folder, stdout=log, stderr=log)
        if first:
            await_condition("SeaweedFS to create the bucket", lambda: self.put("/backups"))
        await_condition("SeaweedFS to store an object", lambda: self.put("/backups/probe", "x"))

    def kill(self):
        self.process.kill()
        self.process.wait()
