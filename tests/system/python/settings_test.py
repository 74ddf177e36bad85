"""The Python library's settings, from arguments, variables and files as people save them."""

import os

import pytest

import kvd
from kvdtest.certificates import Authority

pytestmark = pytest.mark.core


def settings(*endpoints, variables=None, **arguments):
    os.environ.update({f"KVCTL_{name}": str(value) for name, value in (variables or {}).items()})
    return kvd.connect(*endpoints, **arguments)._settings


def test_endpoints():
    found = settings(" a, b:1 ,https://c/v3,[::1],:5,unix:/run/kvd,").endpoints
    assert [each.target for each in found] == ["a:2379", "b:1", "c:2379", "[::1]:2379", "127.0.0.1:5", "unix:/run/kvd"]
    assert [each.target for each in found if each.tls] == ["c:2379"]
    found = settings(variables={"ENDPOINTS": '"a,b"', "COMMAND_TIMEOUT": "1m1.5s"})
    assert (len(found.endpoints), found.timeout) == (2, 61.5)


@pytest.mark.parametrize("endpoints", ["", " , ", "a b", "a:0", "a:65536", "a:", "::1", "ftp://a", "http://"])
def test_invalid_endpoints(endpoints):
    with pytest.raises(kvd.InvalidRequest, match="endpoint"):
        kvd.connect(endpoints)


@pytest.mark.parametrize(
    "variables, arguments, expected",
    [
        ({"USER": "a:b:c"}, {}, ("a", "b:c")),
        ({"USER": "a:b", "PASSWORD": "c"}, {}, ("a:b", "c")),
        ({"USER": "a:b"}, {"password": "c"}, ("a", "c")),
        ({"USER": "a:b", "PASSWORD": "c", "TOKEN_FILE": "/missing"}, {"user": "d"}, ("d", "c")),
        ({"USER": "a", "PASSWORD_FILE": "/missing"}, {"password": "c"}, ("a", "c")),
    ],
)
def test_arguments_hide_variables(variables, arguments, expected):
    found = settings(variables=variables, **arguments)
    assert (found.user, found.read_password(), found.token_file) == (*expected, None)
    assert "password=" not in repr(found)


@pytest.mark.parametrize(
    "variables, arguments, message",
    [
        ({"USER": "a:b"}, {"user": "c"}, "needs a password"),
        ({}, {"password": "c"}, "needs a user"),
        ({}, {"ca_file": ""}, "empty"),
        ({}, {"user": "a", "password": "b", "token_file": "t"}, "not both"),
        ({"KEY": "k"}, {"cert_file": "c"}, "together"),
        ({"COMMAND_TIMEOUT": "5"}, {}, "with a unit"),
        ({"CACERT": "/missing"}, {}, "/missing"),
        ({}, {"ca_file": __file__}, "PEM certificate"),
        ({}, {"token_file": __file__}, "one token"),
    ],
)
def test_unusable_settings_fail_at_once(variables, arguments, message):
    with pytest.raises(kvd.InvalidRequest, match=message):
        settings(variables=variables, **arguments)


def test_files_from_windows(folder, monkeypatch):
    def save(name, text, encoding="utf-8-sig"):
        (folder / name).write_text(text, encoding, newline="\r\n")
        return name

    ca = Authority(folder / "ca")
    monkeypatch.chdir(folder)
    found = settings(ca_file=save("pem", ca.cert.read_text()), user="a", password_file=save("password", " é \n"))
    with pytest.raises(kvd.InvalidRequest, match="UTF-8"):
        settings(token_file=save("token", "abc\n", "utf-16"))
    monkeypatch.chdir("/")
    assert found.read_password() == " é " and found.endpoints[0].tls
