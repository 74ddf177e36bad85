"""Combines the arguments of connect() with kvctl's environment variables, and reads the files that they name."""

import os
import re
import ssl
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from kvd._errors import InvalidRequest

File = str | os.PathLike[str]

_ENDPOINT = re.compile(r"(?:(https?)://)?(\[[\da-f:.]+(?:%[\w.-]+)?\]|[\w.-]+|(?=:))(?::(\d{1,5}))?", re.IGNORECASE)
_UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
_DURATION_PART = r"(\d+\.?\d*|\.\d+)(ms|s|m|h)"


@dataclass(frozen=True)
class Endpoint:
    target: str
    tls: bool


@dataclass(frozen=True)
class Settings:
    endpoints: list[Endpoint]
    timeout: float
    ca_file: Path | None
    cert_file: Path | None
    key_file: Path | None
    user: str | None
    password: str | None = field(repr=False)
    password_file: Path | None
    token_file: Path | None

    def read_tls(self) -> grpc.ChannelCredentials:
        files = self.ca_file, self.key_file, self.cert_file
        ca, key, cert = (_read(path, "replace").encode() if path else None for path in files)
        # gRPC would report a bad file only as a failed connection.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            problem = f"{self.ca_file} must contain a PEM certificate"
            if self.ca_file:
                context.load_verify_locations(self.ca_file)
            problem = f"{self.cert_file} and {self.key_file} must contain a PEM certificate and its unencrypted key"
            if self.cert_file:
                context.load_cert_chain(self.cert_file, self.key_file, password="")
        except OSError as error:
            raise InvalidRequest(f"{problem}: {error}") from None
        return grpc.ssl_channel_credentials(ca, key, cert)

    def read_password(self) -> str:
        return _read(self.password_file).rstrip("\n") if self.password_file else self.password or ""

    def read_token(self) -> str:
        assert self.token_file
        token = _read(self.token_file).strip()
        if not (token.isascii() and token.isprintable()):
            raise InvalidRequest(f"{self.token_file} must contain one token, in printable ASCII characters")
        return token


def _read(path: Path, errors: str = "strict") -> str:
    try:
        text = path.read_text("utf-8-sig", errors)
    except OSError as error:
        raise InvalidRequest(f"cannot read {path}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise InvalidRequest(f"{path} is not UTF-8 text") from None
    if not text.strip():
        raise InvalidRequest(f"{path} is empty")
    return text


def _variable(name: str) -> str | None:
    return os.environ.get(f"KVCTL_{name}") or None


def _path(file: File | None) -> Path | None:
    # The files are read again later, when the working directory may have changed.
    return Path(file).expanduser().absolute() if file else None


def _parse_endpoint(text: str, has_tls_files: bool) -> Endpoint:
    if text.startswith("unix:"):
        return Endpoint(text, has_tls_files)
    match = _ENDPOINT.fullmatch(re.sub(r"(://[^/]+)/.*", r"\1", text))  # Like kvctl, ignore the path of a URL.
    if not match or not 0 < int(match[3] or 2379) < 65536:
        raise InvalidRequest(f"invalid endpoint {text!r}; use host, host:port, [IPv6]:port or https://host:port")
    scheme, host, port = match.groups()
    return Endpoint(f"{host or '127.0.0.1'}:{port or 2379}", scheme.lower() == "https" if scheme else has_tls_files)


def _parse_endpoints(endpoints: str | Iterable[str] | None, has_tls_files: bool) -> list[Endpoint]:
    if endpoints is None:
        endpoints = _variable("ENDPOINTS") or "127.0.0.1"
    # `docker run --env-file` leaves quotes in a value.
    listed = (endpoints if isinstance(endpoints, str) else ",".join(endpoints)).replace('"', "").split(",")
    if parsed := [_parse_endpoint(text.strip(), has_tls_files) for text in listed if text.strip()]:
        return parsed
    raise InvalidRequest("the list of endpoints is empty")


def _default_timeout() -> float:
    text = (_variable("COMMAND_TIMEOUT") or "10s").strip()
    if not re.fullmatch(f"({_DURATION_PART})+", text):
        raise InvalidRequest(f"KVCTL_COMMAND_TIMEOUT is {text!r}; use a number with a unit, such as 500ms, 5s or 1m")
    return sum(float(number) * _UNITS[unit] for number, unit in re.findall(_DURATION_PART, text))


def check_timeout(timeout: float) -> float:
    if not timeout > 0:
        raise InvalidRequest(f"the timeout must be a positive number of seconds, not {timeout}")
    return timeout


def load_settings(
    endpoints: str | Iterable[str] | None,
    timeout: float | None,
    ca_file: File | None,
    cert_file: File | None,
    key_file: File | None,
    user: str | None,
    password: str | None,
    password_file: File | None,
    token_file: File | None,
) -> Settings:
    """Fails with InvalidRequest if a setting would be ignored, or if a file is unusable."""
    if "" in (ca_file, cert_file, key_file, user, password, password_file, token_file):
        # It probably comes from an unset variable, and would silently turn off TLS or change the user.
        raise InvalidRequest("a file name, user or password is empty; pass None to leave it unset")
    if token_file and (user or password or password_file):
        raise InvalidRequest("pass either token_file or a user with a password, not both")
    if password and password_file:
        raise InvalidRequest("pass either password or password_file, not both")
    if not (user or token_file or password or password_file):
        token_file = _variable("TOKEN_FILE")
    if not token_file:
        has_password = bool(password or password_file)
        if not has_password:
            password = _variable("PASSWORD")
        if not user and (user := _variable("USER")) and ":" in user and (has_password or not password):
            user, _, after_colon = user.partition(":")
            password = password if has_password else after_colon
        if not (password or password_file):
            password_file = _variable("PASSWORD_FILE")
        if has_password and not user:
            raise InvalidRequest("a password needs a user; pass user or set KVCTL_USER")
        if user and not (password or password_file):
            raise InvalidRequest(f"user {user!r} needs a password; pass password_file or set KVCTL_PASSWORD_FILE")

    ca_file = ca_file or _variable("CACERT")
    if not (cert_file or key_file):
        cert_file, key_file = _variable("CERT"), _variable("KEY")
    if bool(cert_file) != bool(key_file):
        raise InvalidRequest("a client certificate and its key must be used together")

    settings = Settings(
        _parse_endpoints(endpoints, bool(ca_file or cert_file)),
        check_timeout(_default_timeout() if timeout is None else timeout),
        _path(ca_file),
        _path(cert_file),
        _path(key_file),
        user,
        password,
        _path(password_file),
        _path(token_file),
    )
    settings.read_tls()
    if token_file:
        settings.read_token()
    elif user:
        settings.read_password()
    return settings
