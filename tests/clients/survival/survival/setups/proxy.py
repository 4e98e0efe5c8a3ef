"""`dedup proxy` in front of a backend that only calls the gateway."""

import urllib.request
from pathlib import Path

from testkit import DEDUP_BIN, Process, free_port
from testkit.http_server import HttpServer, Request, Response, json_response

from ..application import Application, Context
from ..web import WebApplication

http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Backend(HttpServer):
    def __init__(self, payments_url: str) -> None:
        self._payments_url = payments_url
        super().__init__()

    def handle(self, request: Request) -> Response:
        if request.path == "/pay":
            http.open(self._payments_url, request.body, timeout=120).close()
        return json_response(200, {})


class Proxy(WebApplication):
    name = "proxy"
    runs_unprotected = False

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._backend = context.cleanup.enter_context(Backend(context.env["PAYMENTS_URL"]))

    def process(self, log: Path) -> Process:
        options = [
            f"--listen=127.0.0.1:{self.port}",
            f"--admin-listen=127.0.0.1:{free_port()}",
            f"--upstream={self._backend.url}",
            f"--url={self.context.env['DEDUP_URL']}",
            f"--topic={self.context.name}",
            "--caller-header=Authorization",
        ]
        return Process([DEDUP_BIN, "proxy", *options], log)


SETUPS: list[type[Application]] = [Proxy]
