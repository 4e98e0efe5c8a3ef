"""Parses HTTP/1.1 responses with h11, without I/O."""

import re
from functools import lru_cache

import h11

from ._attempts import Reply

BODY_BYTES_MAX = 64 * 1024 * 1024
HEAD_END = b"\r\n\r\n"

# h11 accepts a response only after a request. All the methods that the client uses get the same kind of response.
_REQUEST = h11.Request(method="GET", target="/", headers=[("host", "dedup")])

# A well-formed header that does not say where the response or the connection ends. h11 judges all other lines.
_OTHER_HEADER = re.compile(rb"\r\n(?!(?i:content-length|transfer-encoding|connection):)[\w-]++:[ -~]*+(?=\r\n\w|\Z)")


class ResponseParser:
    """Parses one response."""

    def __init__(self) -> None:
        self.keep_alive = False
        """Whether the connection can carry another request."""
        self._parser: h11.Connection | None = None
        self._head: h11.Response | None = None
        self._body = bytearray()

    def feed(self, data: bytes) -> Reply | None:
        """Returns the response once it is complete. Empty data ends the stream. Raises ValueError for an invalid response."""
        try:
            if self._parser is None:
                if reply := self._read_whole(data):
                    return reply
                self._parser = _new_parser()
            return self._read_part(self._parser, data)
        except h11.RemoteProtocolError:
            raise ValueError("invalid HTTP response" if data else "the connection closed before the response was complete") from None

    def _read_whole(self, data: bytes) -> Reply | None:
        """Reads a success that arrived in one piece. It omits the headers, because the client needs only those of an error."""
        head, end, body = data.partition(HEAD_END)
        if end and head.startswith(b"HTTP/1.1 200 ") and (framing := _parse_framing(_OTHER_HEADER.sub(b"", head))):
            length, keep_alive = framing
            if len(body) == length:
                self.keep_alive = keep_alive
                return Reply(200, {}, body)
        return None

    def _read_part(self, parser: h11.Connection, data: bytes) -> Reply | None:
        parser.receive_data(data)
        while (event := parser.next_event()) is not h11.NEED_DATA:
            match event:
                case h11.InformationalResponse():
                    pass
                case h11.Response():
                    self._head = event
                case h11.Data():
                    self._body += event.data
                    if len(self._body) > BODY_BYTES_MAX:
                        raise ValueError(f"the response is larger than {BODY_BYTES_MAX} bytes")
                case _:
                    assert self._head is not None, "h11 raises an error if the stream ends before the head"
                    self.keep_alive = parser.our_state is h11.DONE and parser.trailing_data == (b"", False)
                    return Reply(self._head.status_code, _headers(self._head), bytes(self._body))
        return None


@lru_cache(maxsize=256)
def _parse_framing(head: bytes) -> tuple[int, bool] | None:
    """Returns the body's length and whether the connection stays open, if the head determines them.

    Parsing is the most expensive part of a request, and heads without their other headers differ only in the length.
    """
    parser = _new_parser()
    parser.receive_data(head + HEAD_END)
    response = parser.next_event()
    if not isinstance(response, h11.Response) or parser.trailing_data[0]:
        return None
    headers = _headers(response)
    if "content-length" not in headers or "transfer-encoding" in headers:
        return None
    return int(headers["content-length"]), parser.our_state is h11.DONE


def _new_parser() -> h11.Connection:
    parser = h11.Connection(h11.CLIENT)
    parser.send(_REQUEST)
    parser.send(h11.EndOfMessage())
    return parser


def _headers(response: h11.Response) -> dict[str, str]:
    return {name.decode(): value.decode("latin-1") for name, value in response.headers}
