"""Helpers for the HTTP tests: topics, in-process calls of a middleware, and real servers."""

import asyncio
import os
import socket
import sys
import uuid
from contextlib import contextmanager
from pathlib import Path

import httpx
from testkit import TIMEOUT_S, Process, work_dir
from werkzeug.test import EnvironBuilder

KEY = {"idempotency-key": "k"}


def new_topic(client, **policy):
    topic = f"web-{uuid.uuid4().hex}"
    client.put_topic(topic, {"window_ms": 3_600_000, "default_region": "eu", **policy})
    return topic


def resolve_as_retry(url: str, topic: str, key: str) -> None:
    with httpx.Client(base_url=f"{url}/v1/topics/{topic}/records", trust_env=False) as http:
        fence = http.post("lookup", json={"key": key}).raise_for_status().json()["home"]["record"]["fence"]
        http.post("resolve", json={"key": key, "as": "retry", "fence": fence, "reason": "it was not paid"}).raise_for_status()


def resolve_as_succeeded(url, topic, key, **options):
    resolution = {"key": key, "as": "succeeded", "reason": "it was paid", **options}
    httpx.post(f"{url}/v1/topics/{topic}/records/resolve", json=resolution, trust_env=False).raise_for_status()


def code(response):
    return response.status_code, response.json()["code"]


def post_asgi(app, url="/pay", *, method="POST", headers=KEY, raises=False, **options):
    async def post():
        transport = httpx.ASGITransport(app, raise_app_exceptions=raises)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as http:
            return await http.request(method, url, headers=headers, **options)

    return asyncio.run(asyncio.wait_for(post(), 60))


def post_wsgi(app, url="/pay", *, headers=KEY, **options):
    """Calls the application as a server does. httpx's WSGI transport cannot return headers that are not ASCII."""
    heads, chunks = [], []
    body = app(environ(url, headers=headers, **options), lambda *head: heads.append(head) or chunks.append)
    try:
        chunks.extend(body)
    finally:
        getattr(body, "close", list)()
    [(status, pairs)] = heads
    response = httpx.Response(
        int(status[:3]), headers=[(name, value.encode("latin-1")) for name, value in pairs], stream=httpx.ByteStream(b"".join(chunks))
    )
    response.read()
    return response


def environ(url="/pay", *, method="POST", headers=KEY, **options):
    request = httpx.Request(method, f"http://localhost{url}", headers=headers, **options)
    return EnvironBuilder(url, method=method, headers=request.headers.multi_items(), data=request.read()).get_environ()


@contextmanager
def python_module(*arguments, variables, cwd=Path(__file__).parent, pass_fds=()):
    """Runs `python -m ARGUMENTS` in the background, and prints its log afterwards."""
    command = [sys.executable, "-m", *arguments]
    with work_dir() as logs, Process(command, logs / "log", os.environ | variables, cwd=cwd, pass_fds=pass_fds, group=True) as process:
        try:
            yield
        finally:
            print(process.output())


@contextmanager
def serve(server, *arguments, **variables):
    """Runs gunicorn or uvicorn on a socket that is already listening, and yields a client for it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
        bind = ["--bind", f"fd://{fd}", "--no-control-socket"] if server == "gunicorn" else ["--fd", str(fd)]
        with (
            python_module(server, *bind, *arguments, variables=variables, pass_fds=[fd]),
            httpx.Client(base_url=url, timeout=60, headers={"connection": "close"}, trust_env=False) as http,
        ):
            # Requests now fail at once if the server exits.
            listener.close()
            assert http.get("/missing", timeout=TIMEOUT_S).status_code == 404
            yield http
