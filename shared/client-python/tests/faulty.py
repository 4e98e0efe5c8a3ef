"""A server that fails as told: by itself it answers what it is given; before the real service it loses, delays and passes on."""

from __future__ import annotations

import http.client
import json
import random
import socketserver
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


Step = Callable[["Faulty", Request], tuple[int, bytes, dict[str, str]] | None]


def reply(status: int, body: object, **headers: str) -> Step:
    """An answer of its own."""
    return lambda _, __: (status, json.dumps(body).encode(), headers)


def pass_on(server: Faulty, request: Request) -> tuple[int, bytes, dict[str, str]]:
    """What the service says."""
    upstream = http.client.HTTPConnection(urlsplit(server.upstream).netloc, timeout=20)
    headers = {name: value for name, value in request.headers.items() if name not in ("host", "connection", "content-length")}
    upstream.request(request.method, request.path, request.body or None, headers)
    answer = upstream.getresponse()
    body = answer.read()
    upstream.close()
    return answer.status, body, {"content-type": answer.headers["content-type"]}


def lose_request(_: Faulty, __: Request) -> None:
    """The connection breaks before the service gets the request."""


def lose_reply(server: Faulty, request: Request) -> None:
    """The service did it, and nobody is told."""
    if server.upstream:
        pass_on(server, request)


def lossy(server: Faulty, request: Request) -> tuple[int, bytes, dict[str, str]] | None:
    """Cuts a fifth of all calls before they arrive, and a fifth of all replies."""
    return server.random.choice((lose_request, lose_reply, pass_on, pass_on, pass_on))(server, request)


def late(seconds: float, step: Step) -> Step:
    def wait(server: Faulty, request: Request) -> tuple[int, bytes, dict[str, str]] | None:
        time.sleep(seconds)
        return step(server, request)

    return wait


class Faulty:
    """Takes a step per request, then goes on with the last one."""

    def __init__(self, *steps: Step, upstream: str = "") -> None:
        self.upstream = upstream
        self.seen: list[Request] = []
        # Seeded, because tests assert that enough requests were lost.
        self.random = random.Random(1)
        self._steps = list(steps)
        self._lock = threading.Lock()
        owner = self

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                owner._serve(self.rfile, self.wfile)

        class Server(socketserver.ThreadingTCPServer):
            daemon_threads = True
            request_queue_size = 100

        self._server = Server(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_address[1]}"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def _serve(self, reader: Any, writer: Any) -> None:
        first = reader.readline().decode()
        if not first:
            return
        method, path, _ = first.split(" ", 2)
        headers: dict[str, str] = {}
        while (line := reader.readline().decode().strip()) != "":
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        request = Request(method, path, headers, reader.read(int(headers.get("content-length", 0))))
        with self._lock:
            self.seen.append(request)
            step = self._steps[0] if len(self._steps) == 1 else self._steps.pop(0)
        answer = step(self, request)
        if answer is None:
            return
        status, body, more = answer
        head = {"content-length": str(len(body)), "connection": "close", **more}
        writer.write(f"HTTP/1.1 {status} X\r\n".encode() + "".join(f"{n}: {v}\r\n" for n, v in head.items()).encode() + b"\r\n" + body)

    def request_ids(self) -> list[str]:
        return [request.json["request_id"] for request in self.seen]

    def __enter__(self) -> Faulty:
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
