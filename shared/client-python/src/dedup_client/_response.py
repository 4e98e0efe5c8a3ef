"""Parses HTTP/1.1 responses with httptools, without I/O."""

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from ._attempts import Reply

RESPONSE_BYTES_MAX = 64 * 1024 * 1024


class ResponseParser:
    """Parses the responses of one connection, which has one request in flight at a time. httptools calls the `on_` methods."""

    def __init__(self) -> None:
        self.keep_alive = False
        """Whether the connection can carry another request."""
        self._parser = HttpResponseParser(self)
        self._received_bytes = 0
        self._headers: dict[str, str] = {}
        self._body: list[bytes] = []
        self._reply: Reply | None = None

    def feed(self, data: bytes) -> Reply | None:
        """Returns the response once it is complete. Empty data ends the stream. Raises ValueError for an invalid response."""
        if not data:
            return self._end_stream()
        self._received_bytes += len(data)
        if self._received_bytes > RESPONSE_BYTES_MAX:
            raise ValueError(f"the response is larger than {RESPONSE_BYTES_MAX} bytes")
        try:
            self._parser.feed_data(data)
        except HttpParserError, HttpParserUpgrade:
            raise ValueError("invalid HTTP response") from None
        reply, self._reply = self._reply, None
        return reply

    def on_message_begin(self) -> None:
        # Data after a complete response must never pass for the response to the next request.
        self.keep_alive = False

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_body(self, body: bytes) -> None:
        self._body.append(body)

    def on_message_complete(self) -> None:
        reply = self._take_reply()
        if reply.status >= 200 and self._reply is None:
            self._reply, self._received_bytes = reply, 0
            self.keep_alive = self._parser.should_keep_alive()

    def _end_stream(self) -> Reply:
        """A body without a declared length ends with its connection."""
        if not self._body or "content-length" in self._headers or "transfer-encoding" in self._headers:
            raise ValueError("the connection closed before the response was complete")
        return self._take_reply()

    def _take_reply(self) -> Reply:
        reply = Reply(self._parser.get_status_code(), self._headers, b"".join(self._body))
        self._headers, self._body = {}, []
        return reply
