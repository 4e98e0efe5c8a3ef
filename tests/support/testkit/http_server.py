"""A small HTTP/1.1 server for stub backends and the fault proxy."""

import json
import socket
from abc import abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, BinaryIO

from .listener import Listener


@dataclass(frozen=True, eq=False)
class Request:
    method: str
    path: str
    headers: dict[str, str]
    """The names are in lower case."""
    body: bytes
    connection: socket.socket
    """Lets a handler stream a response or send a malformed one."""

    @property
    def json(self) -> Any:
        return json.loads(self.body or b"null")


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes = b""
    headers: Sequence[tuple[str, str]] = ()

    @property
    def json(self) -> Any:
        return json.loads(self.body or b"null")


def json_response(status: int, value: object) -> Response:
    media_type = "application/json" if status < 400 else "application/problem+json"
    return Response(status, json.dumps(value).encode(), [("content-type", media_type)])


class HttpServer(Listener):
    @abstractmethod
    def handle(self, request: Request) -> Response | None:
        """Returns the response. Returning None or raising OSError closes the connection instead."""

    def serve(self, connection: socket.socket) -> None:
        with connection.makefile("rb") as reader:
            while True:
                (method, path, _), headers, body = read_message(reader)
                response = self.handle(Request(method, path, headers, body, connection))
                if response is None:
                    return
                status_line = f"HTTP/1.1 {response.status} Status"
                send_message(connection, status_line, response.headers, response.body)
                if "close" in (headers.get("connection"), dict(response.headers).get("connection")):
                    return


def encode_head(start_line: str, headers: Iterable[tuple[str, str]]) -> bytes:
    lines = [start_line, *(f"{name}: {value}" for name, value in headers), "", ""]
    return "\r\n".join(lines).encode("latin-1")


def send_message(
    connection: socket.socket, start_line: str, headers: Iterable[tuple[str, str]], body: bytes
) -> None:
    head = encode_head(start_line, [*headers, ("content-length", str(len(body)))])
    connection.sendall(head + body)


def read_message(reader: BinaryIO) -> tuple[list[str], dict[str, str], bytes]:
    """Returns the fields of the start line, the headers and the body."""
    start_line = _read_line(reader).split(" ", 2)
    headers = {}
    while line := _read_line(reader):
        name, _, value = line.partition(":")
        headers[name.lower()] = value.strip(" \t")
    if headers.get("transfer-encoding") != "chunked":
        return start_line, headers, _read_bytes(reader, int(headers.get("content-length", 0)))
    chunks = []
    while chunk := _read_bytes(reader, int(_read_line(reader), 16) + 2)[:-2]:
        chunks.append(chunk)
    return start_line, headers, b"".join(chunks)


def _read_line(reader: BinaryIO) -> str:
    line = reader.readline()
    if not line.endswith(b"\r\n"):
        raise ConnectionAbortedError("the connection closed before the end of a line")
    return line[:-2].decode("latin-1")


def _read_bytes(reader: BinaryIO, count: int) -> bytes:
    data = reader.read(count)
    if len(data) < count:
        raise ConnectionAbortedError("the connection closed before the end of the body")
    return data
