"""Makes certificates, revocation lists and peer secrets for tests, with the program openssl."""

import contextlib
import hashlib
import pathlib
import secrets
import ssl
import subprocess
import time

CONFIGURATION = """
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
policy = any
unique_subject = no
copy_extensions = copy
[any]
commonName = optional
organizationName = optional
"""
EC = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
RSA = ("-newkey", "rsa:2048")
PAST = ("20200101000000Z", "20210101000000Z")
FUTURE = ("20900101000000Z", "20910101000000Z")


def expired_recently():
    """Dates that have ended a minute ago. They are still valid for a process with_clock_step."""
    return PAST[0], time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() - 60))


class Pair:
    """The files of a certificate and of its key."""

    def __init__(self, folder, name):
        self.cert, self.key = folder / f"{name}.crt", folder / f"{name}.key"


class Authority:
    """A CA with its files in a new folder. With a `parent`, it is an intermediate CA."""

    def __init__(self, folder, parent=None, dates=None):
        self.folder = pathlib.Path(folder)
        self.folder.mkdir()
        (self.folder / "index").touch()
        (self.folder / "ca.cnf").write_text(CONFIGURATION)
        name = self.folder.name
        if parent:
            self.own = parent.issue(name, dates=dates, extension="basicConstraints=critical,CA:TRUE")
        else:
            self.own = Pair(self.folder, "ca")
            self.openssl(
                "req",
                "-x509",
                *EC,
                "-nodes",
                "-days",
                "60",
                "-subj",
                f"/CN={name}",
                "-keyout",
                self.own.key,
                "-out",
                self.own.cert,
            )
        self.cert = self.own.cert
        if dates and not parent:
            self.openssl(
                "x509",
                "-x509toreq",
                "-copy_extensions",
                "copy",
                "-in",
                self.cert,
                "-key",
                self.own.key,
                "-out",
                "request",
            )
            self.ca(
                "-selfsign",
                "-in",
                "request",
                "-notext",
                "-out",
                self.cert,
                "-startdate",
                dates[0],
                "-enddate",
                dates[1],
            )

    def openssl(self, *arguments):
        result = subprocess.run(["openssl", *arguments], cwd=self.folder, capture_output=True, text=True)
        assert result.returncode == 0, result.stderr

    def ca(self, *arguments):
        self.openssl("ca", "-batch", "-config", "ca.cnf", "-cert", self.cert, "-keyfile", self.own.key, *arguments)

    def issue(self, name, hosts="IP:127.0.0.1", dates=None, kind=EC, extension=None, subject=None):
        """A certificate with the common name `name`. Without `dates`, it is valid for 30 days."""
        pair = Pair(self.folder, name)
        self.openssl(
            "req",
            *kind,
            "-nodes",
            "-subj",
            subject or f"/CN={name}",
            "-addext",
            extension or f"subjectAltName={hosts}",
            "-keyout",
            pair.key,
            "-out",
            "request",
        )
        lifetime = ("-startdate", dates[0], "-enddate", dates[1]) if dates else ("-days", "30")
        self.ca("-in", "request", "-notext", "-out", pair.cert, *lifetime)
        return pair

    def revoke(self, *pairs, dates=None):
        """Adds the certificates to the revocation list, and returns its path."""
        for pair in pairs:
            self.ca("-revoke", pair.cert)
        lifetime = ("-crl_lastupdate", dates[0], "-crl_nextupdate", dates[1]) if dates else ()
        self.ca("-gencrl", "-crldays", "30", *lifetime, "-out", "crl")
        return self.folder / "crl"

    def context(self, pair=None):
        """For a client that trusts this CA and shows `pair`."""
        context = ssl.create_default_context(cafile=self.cert)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if pair:
            context.load_cert_chain(pair.cert, pair.key)
        return context


def write_secret(path, *keys):
    """Writes a peer secret with these keys, or with a new one."""
    path.touch(0o600)
    path.write_text("".join(f"{key}\n" for key in keys or [secrets.token_hex(32)]))
    return path


def key_id(key):
    return hashlib.sha256(b"kvd peer key id:" + bytes.fromhex(key)).hexdigest()[:16]


def call_with_key(endpoint, key, disk="0" * 32):
    """A command that connects its input and output to a peer port, as server/net/tls/README.md says."""
    shared = hashlib.sha256(b"kvd peer key:" + bytes.fromhex(key)).hexdigest()
    return [
        "openssl",
        "s_client",
        "-connect",
        endpoint,
        "-tls1_3",
        "-nocommands",
        "-psk",
        shared,
        "-psk_identity",
        f"{key_id(key)} {disk}",
    ]


def client_hello():
    outgoing, context = ssl.MemoryBIO(), ssl.create_default_context()
    context.set_ecdh_curve("prime256v1")
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="x").do_handshake()
    return outgoing.read()
