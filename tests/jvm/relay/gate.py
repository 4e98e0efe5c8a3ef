"""A proxy that stops a relay between its check and its write."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx

from .topics import TIMEOUT_S


class Gate:
    """Passes every request to the service, but withholds the verdicts until it is opened.

    While `token` is set, it rejects requests with any other bearer token.
    """

    def __init__(self, service_url: str) -> None:
        self.checked = threading.Event()
        self.opened = threading.Event()
        self.token: str | None = None
        gate = self

        class Handler(BaseHTTPRequestHandler):
            def forward(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                if gate.token and self.headers["authorization"] != f"Bearer {gate.token}":
                    response = httpx.Response(401, json={"code": "unauthenticated"})
                else:
                    response = httpx.request(
                        self.command,
                        service_url + self.path,
                        content=body,
                        headers={"content-type": "application/json"},
                        timeout=TIMEOUT_S,
                        trust_env=False,
                    )
                if response.json().get("counts", {}).get("first"):
                    gate.checked.set()
                    gate.opened.wait()
                try:
                    self.send_response(response.status_code)
                    self.send_header("content-length", str(len(response.content)))
                    self.end_headers()
                    self.wfile.write(response.content)
                except ConnectionError:
                    pass  # The test has killed the relay.

            do_GET = do_POST = forward  # noqa: N815

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def __enter__(self) -> "Gate":
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.opened.set()
        self.server.shutdown()
        self.server.server_close()
