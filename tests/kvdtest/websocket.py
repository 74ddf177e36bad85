"""The bytes of a WebSocket client, for the tests that a library would not allow."""

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
FINAL = 0x80


def upgrade(path="/v3/watch", more=""):
    """The key is the example of RFC 6455."""
    return (
        f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: keep-alive, upgrade\r\nUpgrade: WebSocket\r\n"
        f"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n{more}\r\n"
    ).encode()


def frame(first_byte, payload=b"", length=None):
    """The mask is zeros. `length` may announce more than the payload."""
    length = length or len(payload)
    size = bytes([0x80 | length]) if length < 126 else b"\xff" + length.to_bytes(8, "big")
    return bytes([first_byte]) + size + bytes(4) + payload


def read_frame(stream):
    """Returns the first byte and the payload."""
    first_byte, length = stream.read(2)
    if length >= 126:
        length = int.from_bytes(stream.read(2 if length == 126 else 8), "big")
    return first_byte, stream.read(length)
