"""A RESP2 connection, for the replies that the suite needs."""

import socket
import ssl

Reply = int | bytes | None | list["Reply"]

# The name in the certificate. Clients connect to addresses, so they have to be given the name.
SERVER_NAME = "almandine.test"


class ErrorReply(OSError):
    """The server has replied with an error. The connection is still usable."""


class Connection:
    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        self.socket = socket.create_connection((host, port), timeout=5)
        self.socket.settimeout(30)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=SERVER_NAME)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def call(self, *words: str | bytes) -> Reply:
        encoded = [word.encode() if isinstance(word, str) else word for word in words]
        self.socket.sendall(b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%b\r\n" % (len(it), it) for it in encoded))
        return self._reply()

    def _reply(self) -> Reply:
        line = self.reader.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        kind, text = line[:1], line[1:-2]
        if kind == b"+":
            return text
        if kind == b"-":
            raise ErrorReply(text.decode())
        number = int(text)
        if kind == b":":
            return number
        if number < 0:
            return None
        if kind == b"*":
            return [self._reply() for _ in range(number)]
        body = self.reader.read(number + 2)
        if len(body) != number + 2:
            raise ConnectionError("the server closed the connection within a reply")
        return body[:-2]


def text(reply: Reply) -> str:
    """Decodes a string. Null counts as empty."""
    if not isinstance(reply, bytes | None):
        raise TypeError(f"expected a string, but the reply is {reply!r}")
    return (reply or b"").decode()
