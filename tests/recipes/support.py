"""JSON over HTTP, and the servers that testkit lacks."""

import json
import sys
import urllib.request
from contextlib import ExitStack
from typing import Any

from testkit import Process, Redis, Server, accepts_connections, free_port, run

http = urllib.request.build_opener(urllib.request.ProxyHandler({}))

AWS_ENV = {
    "AWS_ACCESS_KEY_ID": "test",
    "AWS_SECRET_ACCESS_KEY": "test",
    "AWS_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
}


def call(
    url: str, body: object, method: str = "POST", headers: dict[str, str] | None = None
) -> Any:
    headers = headers or {"content-type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    with http.open(request, timeout=120) as response:
        return json.load(response)


def redis_cli(redis: Redis, *words: str) -> str:
    return run("redis-cli", "-e", "-p", str(redis.port), *words).strip()


class Moto(Server):
    """An emulator of Amazon SQS."""

    def __init__(self) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"

    def _prepare(self, cleanup: ExitStack) -> Process:
        command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(self.port)]
        return Process(command, self.directory / "moto.log", AWS_ENV)

    def _is_ready(self) -> bool:
        return accepts_connections(self.port)
