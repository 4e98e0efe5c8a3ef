"""Helpers for the HTTP tests: topics, in-process calls of a middleware, and real servers."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from contextlib import contextmanager
from pathlib import Path

import httpx
from werkzeug.test import EnvironBuilder

KEY = {"idempotency-key": "k"}


def new_topic(client, **policy):
    topic = f"web-{uuid.uuid4().hex}"
    client.put_topic(topic, {"window_ms": 3_600_000, "default_region": "eu", "on_lapse": "hold", **policy})
    return topic


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not met within 60 seconds"
        time.sleep(0.05)
    return result


def code(response):
    return response.status_code, response.json()["code"]


def post_asgi(app, url="/pay", *, headers=KEY, raises=False, **options):
    async def post():
        transport = httpx.ASGITransport(app, raise_app_exceptions=raises)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as http:
            return await http.post(url, headers=headers, **options)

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


def environ(url="/pay", *, headers=KEY, **options):
    request = httpx.Request("POST", f"http://localhost{url}", headers=headers, **options)
    return EnvironBuilder(url, method="POST", headers=request.headers.multi_items(), data=request.read()).get_environ()


@contextmanager
def serve(server, *arguments, **variables):
    """Runs gunicorn or uvicorn on a socket that is already listening, and yields a client for it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
        bind = ["--bind", f"fd://{fd}", "--no-control-socket"] if server == "gunicorn" else ["--fd", str(fd)]
        command = [sys.executable, "-m", server, *bind, *arguments]
        process = subprocess.Popen(command, cwd=Path(__file__).parent, env=os.environ | variables, pass_fds=[fd], start_new_session=True)
    try:
        with httpx.Client(base_url=url, timeout=60, headers={"connection": "close"}, trust_env=False) as http:
            assert http.get("/missing").status_code == 404
            yield http
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
