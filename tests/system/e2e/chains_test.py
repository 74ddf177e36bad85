"""Tests which certificates kvd and kvctl accept. They should accept the same ones as etcd.

To check the table against etcd and etcdctl 3.7, set KVDTEST_ETCD_BIN to a folder with both programs.
"""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import os
import re
import socket
import ssl
import subprocess

import pytest

from kvdtest.certificates import EC, FUTURE, PAST, RSA, Authority, Pair
from kvdtest.environment import BIN, TIMEOUT

pytestmark = pytest.mark.xdist_group("chains")


ETCD = os.environ.get("KVDTEST_ETCD_BIN")
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
CA = "basicConstraints=critical,CA:TRUE"
BOTH = "extendedKeyUsage=serverAuth,clientAuth"
KUBERNETES = "keyUsage=keyEncipherment,dataEncipherment"
NO_IDS = ("authorityKeyIdentifier=none", "subjectKeyIdentifier=none")
WEAK = ("-newkey", "rsa:1024")
UNKNOWN = "is not signed by a trusted CA"
USAGE = "has the wrong extended key usage"
NAMES = "a CA of .* has name constraints"
NO_CA = "a CA of .* not allowed to sign certificates"


def curve(name, *more):
    return "-newkey", "ec", "-pkeyopt", f"ec_paramgen_curve:{name}", *more


@dataclasses.dataclass
class Certificate:
    pair: Pair
    subject: str

    def __add__(self, other):
        return [self, other]


class Mint(Authority):
    """Makes certificates with exactly the given extensions."""

    def __init__(self, folder):
        super().__init__(folder)
        self.numbers = itertools.count()

    def make(self, issuer, *extensions, subject=None, key=EC, dates=None, sign=()):
        """`issuer` None: self-signed. `key`: options for a new key, or a certificate that has the key."""
        name = f"c{next(self.numbers)}"
        pair, subject = Pair(self.folder, name), subject or f"/CN={name}"
        if isinstance(key, Certificate):
            pair.key, new_key = key.pair.key, ("-new", "-key", key.pair.key)
        else:
            new_key = (*key, "-nodes", "-keyout", pair.key)
        self.openssl("req", *new_key, "-subj", subject, "-out", "request")
        (self.folder / "extensions").write_text("\n".join(extensions))
        signer = (
            ("-cert", issuer.pair.cert, "-keyfile", issuer.pair.key) if issuer else ("-selfsign", "-keyfile", pair.key)
        )
        lifetime = ("-startdate", dates[0], "-enddate", dates[1]) if dates else ("-days", "30")
        self.openssl(
            "ca",
            "-batch",
            "-config",
            "ca.cnf",
            "-in",
            "request",
            "-notext",
            "-out",
            pair.cert,
            "-extfile",
            "extensions",
            *signer,
            *lifetime,
            *sign,
        )
        return Certificate(pair, subject)

    def version_1(self, issuer=None):
        made = self.make(issuer, CA)
        has_flag = (
            "-x509v1"
            in subprocess.run(
                ["openssl", "req", "-help"], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
            ).stdout
        )
        signer = ("-CA", issuer.pair.cert, "-CAkey", issuer.pair.key) if issuer else ()
        self.openssl(
            "req",
            "-x509v1" if has_flag else "-x509",
            "-config",
            "/dev/null",
            "-key",
            made.pair.key,
            "-subj",
            made.subject,
            *signer,
            "-out",
            made.pair.cert,
        )
        return made

    def join(self, certificates):
        path = self.folder / f"list{next(self.numbers)}"
        path.write_text("".join(each.pair.cert.read_text() for each in certificates))
        return path


@dataclasses.dataclass
class Case:
    name: str
    pair: Pair
    trusted: list
    as_client: str  # A pattern for the reason of the refusal. Empty: accepted.
    as_server: str
    etcd_accepts: bool


def make_cases(mint):
    cases, root = {}, mint.make(None, CA)
    keys = {}  # New keys are slow, so holders share theirs.

    def leaf(issuer, *extensions, hosts="DNS:localhost", key=EC, **options):
        names = [f"subjectAltName={hosts}"] if hosts else []
        made = mint.make(issuer, *names, *extensions, key=keys.get(key, key), **options)
        keys[key] = made
        return made

    def case(name, shown, refusal="", trusted=(root,), client=None, server=None, etcd_accepts=False):
        shown = shown if isinstance(shown, list) else [shown]
        pair = Pair(mint.folder, "")
        pair.cert, pair.key = mint.join(shown), shown[0].pair.key
        cases[name] = Case(
            name,
            pair,
            list(trusted),
            refusal if client is None else client,
            refusal if server is None else server,
            etcd_accepts,
        )

    def below(name, extensions, refusal="", hosts="DNS:localhost", client=None, server=None, **options):
        """A holder below an intermediate CA with these extensions."""
        middle = mint.make(root, *extensions, **options)
        case(name, leaf(middle, hosts=hosts) + middle, refusal, client=client, server=server)

    def own_root(name, extensions, refusal="", client=None, etcd_accepts=False, **options):
        top = mint.make(None, *extensions, **options)
        case(name, leaf(top), refusal, [top], client=client, etcd_accepts=etcd_accepts)

    # Usages.
    case("plain", leaf(root))
    case("recipe of Kubernetes", leaf(root, KUBERNETES, BOTH, key=RSA))
    case("key usage without signatures", leaf(root, "keyUsage=critical,keyEncipherment"))
    case("nsCertType client", leaf(root, "nsCertType=client", BOTH))
    case("nsCertType server", leaf(root, "nsCertType=server", BOTH))
    case("any extended usage", leaf(root, "extendedKeyUsage=anyExtendedKeyUsage"))
    case("only serverAuth", leaf(root, "extendedKeyUsage=serverAuth"), client=USAGE)
    case("only clientAuth", leaf(root, "extendedKeyUsage=clientAuth"), server=USAGE)
    case("server gated crypto", leaf(root, "extendedKeyUsage=msSGC,nsSGC"), USAGE)
    case("holder is a CA", leaf(root, CA, "keyUsage=keyCertSign"))
    below("CA for servers", [CA, "extendedKeyUsage=serverAuth"], client=f"a CA of .* {USAGE}")
    below("CA for any usage", [CA, "extendedKeyUsage=anyExtendedKeyUsage", "nsCertType=emailCA"])
    own_root("root for servers", [CA, "extendedKeyUsage=serverAuth"], client=f"a CA of .* {USAGE}")
    case("unknown extension", leaf(root, "1.2.3.4=DER:0500"))
    case("unknown critical extension", leaf(root, "1.2.3.4=critical,DER:0500"), "unknown critical")
    case("critical nsCertType", leaf(root, "nsCertType=critical,email"), "unknown critical")

    # Finding the path.
    twins = [mint.make(None, CA, *NO_IDS, subject="/CN=twin", key=key) for key in (RSA, RSA, EC, EC)]
    for number, twin in enumerate(twins[:3]):
        case(f"CA {number} with the same name", leaf(twin, *NO_IDS), trusted=twins[:3])
    case("stranger with the name of a CA", leaf(twins[3], *NO_IDS), "name but a different key", twins[:3])
    case("too many candidates", [leaf(twins[3])] * 40, "too many possible issuers", twins[:3])
    middles = [mint.make(root, CA, *NO_IDS, subject="/CN=middle twin") for _ in range(2)]
    case("intermediates with the same name", [leaf(middles[1], *NO_IDS), *middles])
    old = mint.make(None, CA, "subjectKeyIdentifier=0102", dates=PAST)
    renewed = mint.make(None, CA, subject=old.subject, key=old)
    case(
        "root renewed with another key id",
        leaf(old, "authorityKeyIdentifier=keyid,issuer:always"),
        trusted=[old, renewed],
    )
    # cfssl omits the authority key ID if a certificate has its CA's subject, so it looks self-signed.
    case("same subject as its CA", leaf(root, "authorityKeyIdentifier=none", subject=root.subject))
    successor = mint.make(root, CA, *NO_IDS, subject=root.subject)
    case("new CA cross-signed by the old one with the same name", leaf(successor, *NO_IDS) + successor)
    upper = mint.make(root, CA)
    lower = mint.make(upper, CA)
    stranger = mint.make(None, CA)
    case("disorder and surplus", [leaf(lower), stranger, root, upper, lower, upper])
    case("missing intermediate", leaf(lower) + lower, UNKNOWN)
    case("unknown root", leaf(stranger) + stranger, UNKNOWN)
    expired_copy = mint.make(root, CA, subject=upper.subject, key=upper, dates=PAST)
    cross_signed = mint.make(stranger, CA, subject=upper.subject, key=upper)
    case("second path", [leaf(upper), cross_signed, expired_copy, upper])
    anchor = mint.make(stranger, CA)
    case("trusted intermediate", leaf(anchor), trusted=[anchor])
    for name, issuer in ("self-signed", None), ("signed by a stranger", stranger):
        pinned = leaf(issuer, "basicConstraints=CA:FALSE", KUBERNETES)
        case(f"trusted holder, {name}", pinned, trusted=[pinned])
    case("self-signed stranger", leaf(None), UNKNOWN)
    case("signed by a trusted holder", leaf(pinned), NO_CA, [pinned])

    # Who may sign.
    below("signed by a holder", ["basicConstraints=CA:FALSE"], NO_CA)
    below("CA without basic constraints", ["keyUsage=keyCertSign"], NO_CA)
    below("CA without keyCertSign", [CA, "keyUsage=digitalSignature"], NO_CA)
    own_root("root without basic constraints", ["keyUsage=keyCertSign"], NO_CA)
    ancient, ancient_middle = mint.version_1(), mint.version_1(root)
    case("root of version 1", leaf(ancient), trusted=[ancient])
    case("intermediate of version 1", leaf(ancient_middle) + ancient_middle, NO_CA)
    last = mint.make(root, f"{CA},pathlen:0")
    case("path length", leaf(last) + last)
    for name, subject in ("path too long", None), ("path too long, same name", last.subject):
        extra = mint.make(last, CA, subject=subject)
        case(name, [leaf(extra), extra, last], "than its path length allows")
    strict = mint.make(root, CA, "policyConstraints=critical,requireExplicitPolicy:0", "certificatePolicies=1.2.3")
    case("required policy", leaf(strict, "certificatePolicies=critical,1.2.3") + strict)
    case("wrong policy", leaf(strict, "certificatePolicies=1.2.4") + strict, "policy constraints")

    # Six certificates with one name and one key sign each other in 720 orders. A search that uses the
    # key of the invalid issuer above them ends with "too many possible issuers".
    slow = (*RSA, "-pkeyopt", f"rsa_keygen_pubexp:{2**255 + 95}")
    outsider = leaf(mint.make(None, CA, subject="/CN=maze"), *NO_IDS)
    for name, above, extension, options, refusal in (
        ("an expired holder", root, BOTH, {"dates": PAST}, NO_CA),
        ("an expired CA", root, CA, {"dates": PAST}, "a CA of .* has expired"),
        ("a CA with a slow key", root, CA, {"key": slow}, "a CA of .* unsupported key"),
        ("a CA beyond the path length", last, CA, {}, "than its path length allows"),
    ):
        entry = mint.make(above, extension, subject="/CN=maze", **options)
        maze = [mint.make(entry, CA, subject=entry.subject, key=entry) for _ in range(6)]
        case(f"many paths below {name}", [outsider, *maze, entry, above], refusal)

    # Dates, keys and hashes.
    case("expired", leaf(root, dates=PAST), "has expired")
    case("early", leaf(root, dates=FUTURE), "is not yet valid")
    below("expired intermediate", [CA], "a CA of .* has expired", dates=PAST)
    own_root("expired root", [CA], "a CA of .* has expired", dates=PAST)
    case("Ed25519", leaf(root, key=("-newkey", "ed25519")))
    case("P-384 and SHA-512", leaf(root, key=curve("P-384"), sign=("-md", "sha512")))
    case(
        "RSA-PSS",
        leaf(twins[0], sign=("-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest")),
        trusted=twins[:3],
    )
    case("SHA-1", leaf(root, sign=("-md", "sha1")), "weak hash")
    case("MD5", leaf(twins[0], sign=("-md", "md5")), "weak hash", twins[:3])
    below("intermediate with SHA-1", [CA], "a CA of .* weak hash", sign=("-md", "sha1"))
    own_root("root with SHA-1", [CA], sign=("-md", "sha1"))
    case("RSA with 1024 bits", leaf(root, key=WEAK), "weak or unsupported key", etcd_accepts=True)
    own_root("root with 1024 bits", [CA], "a CA of .* weak or unsupported key", etcd_accepts=True, key=WEAK)
    case("huge exponent", leaf(root, key=(*RSA, "-pkeyopt", "rsa_keygen_pubexp:4294967311")), "unsupported key")
    below(
        "curve without a name",
        [CA],
        "a CA of .* weak or unsupported key",
        key=curve("P-256", "-pkeyopt", "ec_param_enc:explicit"),
    )

    # Names. Clients call "localhost".
    case("only a common name", leaf(root, BOTH, hosts=None, subject="/CN=localhost"), server="hostname mismatch")
    case("another host", leaf(root, hosts="DNS:other,IP:127.0.0.1"), server="hostname mismatch")
    case("wildcard alone", leaf(root, hosts="DNS:*,DNS:local*"), server="hostname mismatch")
    case("capitals, and no subject", leaf(root, hosts="critical,DNS:LocalHost", subject="/"))
    for name, constraints, hosts, refusal in (
        ("permitted", "permitted;DNS:example.com", "DNS:a.EXAMPLE.com,IP:10.0.0.1", ""),
        ("not permitted", "permitted;DNS:example.com", "DNS:badexample.com", NAMES),
        ("only subdomains", "permitted;DNS:.example.com", "DNS:example.com", NAMES),
        ("excluded", "excluded;DNS:example.com", "DNS:a.example.com", NAMES),
        ("excluded, with a dot", "excluded;DNS:example.com", "DNS:a.example.com.", NAMES),
        ("wildcard over excluded", "excluded;DNS:a.example.com", "DNS:*.example.com", NAMES),
        ("permitted address", "permitted;IP:10.0.0.0/255.0.0.0", "IP:10.2.3.4", ""),
        ("other address", "permitted;IP:10.0.0.0/255.0.0.0", "IP:11.2.3.4", NAMES),
        ("other family", "permitted;IP:10.0.0.0/255.0.0.0", "IP:::1", NAMES),
        ("permitted URI", "permitted;URI:example.com", "URI:spiffe://me@a.example.com:1/b", ""),
        ("excluded URI", "excluded;URI:example.com", "URI:spiffe://a.example.com/b", NAMES),
        ("excluded URI with a user", "excluded;URI:example.com", "URI:spiffe://me@example.com/b", NAMES),
        ("URI without a host", "excluded;URI:example.com", "URI:urn:a", NAMES),
        ("permitted e-mail", "permitted;email:example.com", "email:me@a.example.com", ""),
        ("excluded e-mail", "excluded;email:me@example.com", "email:me@example.com", NAMES),
    ):
        if constraints.startswith("permitted;DNS"):
            constraints += ",permitted;DNS:localhost"
        below(
            f"constraints: {name}", [CA, f"nameConstraints=critical,{constraints}"], refusal, f"DNS:localhost,{hosts}"
        )
    limited = mint.make(None, CA, "nameConstraints=critical,permitted;DNS:example.com")
    case("constraints: root", leaf(limited), NAMES, [limited])
    case(
        "constraints: common name",
        leaf(limited, BOTH, hosts=None, subject="/CN=other.org"),
        trusted=[limited],
        server="hostname mismatch",
    )
    below("constraints: directory", [CA, "nameConstraints=permitted;dirName:d", "[d]", "O=other"])
    below(
        "constraints: critical directory", [CA, "nameConstraints=critical,permitted;dirName:d", "[d]", "O=other"], NAMES
    )
    return cases


def showing(pair, side):
    """A TLS context that shows any certificate, and verifies none."""
    context = ssl.SSLContext(side)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.set_alpn_protocols(["h2"] if side == ssl.PROTOCOL_TLS_SERVER or not ETCD else ["http/1.1"])
    context.load_cert_chain(pair.cert, pair.key)
    return context


def is_served(port, pair):
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        with showing(pair, ssl.PROTOCOL_TLS_CLIENT).wrap_socket(
            socket.create_connection(("127.0.0.1", port), TIMEOUT)
        ) as connection:
            connection.sendall(b"GET /version HTTP/1.0\r\n\r\n" if ETCD else PREFACE)
            return bool(connection.recv(1))
    return False


def refusal_of_kvctl(pair, trusted):
    """What kvctl says about a server that shows `pair`. Empty if it begins to send a request."""
    context = showing(pair, ssl.PROTOCOL_TLS_SERVER)
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        subprocess.Popen(
            [
                f"{ETCD}/etcdctl" if ETCD else BIN / "kvctl",
                "get",
                "k",
                f"--cacert={trusted}",
                f"--endpoints=https://localhost:{server.getsockname()[1]}",
            ],
            stderr=subprocess.PIPE,
            text=True,
        ) as client,
    ):
        server.settimeout(0.05)
        while client.poll() is None:
            with contextlib.suppress(OSError), context.wrap_socket(server.accept()[0], server_side=True) as accepted:
                if accepted.recv(3) == PREFACE[:3]:
                    client.kill()
                    return ""
        return client.stderr.read() or "no reason"


@pytest.fixture(scope="module")
def mint(tmp_path_factory):
    return Mint(tmp_path_factory.mktemp("chains") / "mint")


@pytest.fixture(scope="module")
def cases(mint):
    return make_cases(mint)


def start(new_cluster, pairs, trusted, *flags):
    """A cluster with TLS on both ports. Each member shows one of `pairs` on both."""
    cluster = new_cluster(len(pairs), flags)
    cluster.client_scheme = cluster.peer_scheme = "https"
    cluster.program = f"{ETCD}/etcd" if ETCD else cluster.program
    for member, pair in zip(cluster.members, pairs):
        member.start(
            *(
                f"--{port}{name}-file={path}"
                for port in ("", "peer-")
                for name, path in (("cert", pair.cert), ("key", pair.key), ("trusted-ca", trusted))
            ),
            *(["--peer-skip-client-san-verification"] if ETCD else []),
        )
    for member in cluster.members:
        member.await_log("ready to serve")
    return cluster


def test_certificates_of_callers_on_both_ports(cases, mint, new_cluster):
    trusted = mint.join(each for case in cases.values() for each in case.trusted)
    member = start(new_cluster, [cases["plain"].pair], trusted).members[0]
    for case in cases.values():
        for name, port in ("client", member.client_port), ("peer", member.peer_port):
            accepted = not case.as_client or bool(ETCD and case.etcd_accepts)
            assert is_served(port, case.pair) == accepted, (case.name, name)
            if not accepted and not ETCD:
                member.await_log(f"TLS handshake with {name} 127.0.0.1 failed: .*{case.as_client}")


def test_certificates_of_servers_in_kvctl(cases, mint):
    with concurrent.futures.ThreadPoolExecutor(12) as pool:  # kvctl tries for two seconds.
        refusals = [pool.submit(refusal_of_kvctl, case.pair, mint.join(case.trusted)) for case in cases.values()]
    for case, refusal in zip(cases.values(), refusals):
        if not case.as_server or ETCD and case.etcd_accepts:
            assert refusal.result() == "", case.name
        else:
            assert re.search("x509|tls: " if ETCD else case.as_server, refusal.result()), case.name
            assert ("--cacert" in refusal.result()) == (not ETCD and UNKNOWN in refusal.result()), case.name


def test_members_with_such_certificates_form_a_cluster(mint, new_cluster):
    first, second = (mint.make(None, CA, *NO_IDS, subject="/CN=etcd-ca", key=RSA) for _ in range(2))
    pairs = [
        mint.make(issuer, "subjectAltName=IP:127.0.0.1", BOTH, *extensions, key=RSA).pair
        for issuer, extensions in ((first, [KUBERNETES]), (first, ["nsCertType=client"]), (second, NO_IDS))
    ]
    trusted = mint.join(first + second)
    cluster = start(new_cluster, pairs, trusted)
    for member, pair in itertools.product(cluster.members, pairs):
        cluster.kvctl(
            "put",
            "k",
            "v",
            f"--cacert={trusted}",
            f"--cert={pair.cert}",
            f"--key={pair.key}",
            endpoints=member.endpoint,
        )
    assert "its certificate" not in "".join(member.log() for member in cluster.members)


def test_host_names(cases, mint, new_cluster):
    plain = cases["plain"]
    member = start(
        new_cluster,
        [plain.pair],
        mint.join(plain.trusted),
        "--client-cert-allowed-hostname=kvd.local,my_app.example.com,a.b.example.org,.example.net,::ffff:10.0.0.1",
    ).members[0]
    for names, accepted in (
        ("DNS:*.local", True),
        ("DNS:*.example.com", True),
        ("DNS:KVD.local", True),
        ("IP:10.0.0.1", True),
        ("DNS:10.0.0.1", False),
        ("DNS:*.example.org", False),
        ("DNS:a.*.example.org", False),
        ("DNS:k*.local", False),
        ("DNS:a.example.net", False),
        ("DNS:*.example.net", False),
    ):
        pair = mint.make(plain.trusted[0], f"subjectAltName={names}").pair
        assert is_served(member.client_port, pair) == accepted, names
