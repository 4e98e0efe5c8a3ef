"""The HTTP/1.1 connections of both clients, against the responses that load balancers send."""

import asyncio
import os
import socket
import socketserver
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import uvloop
from faulty import Faulty, reply
from testkit import wait_until

from dedup_client import AsyncClient, Client, DedupError

OK = b"HTTP/1.1 200 OK\r\n"
PLAIN = OK + b'Content-Length: 7\r\n\r\n{"a":1}'
CHUNKED = OK + b'Transfer-Encoding: chunked\r\n\r\n3;x=y\r\n{"a\r\n4\r\n":1}\r\n0\r\nTrailer: 1\r\n\r\n'


@contextmanager
def serving(*pieces, close=False, pause_s=0.001, tls=None):
    """Responds to each GET with these bytes. Yields the URL and the accepted sockets."""
    accepted = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            accepted.append(self.request)
            with suppress(OSError):
                for _ in filter(b"\r\n".__eq__, self.rfile):
                    for piece in pieces:
                        time.sleep(pause_s)
                        self.wfile.write(piece)
                    if close:
                        return

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_address[1]}", accepted
        finally:
            server.shutdown()


class OnOneLoop:
    """Gives an AsyncClient the interface of Client. Its loop keeps the connections, but runs only during a call."""

    new_loop = staticmethod(asyncio.new_event_loop)

    def __init__(self, *urls: str, **options: Any) -> None:
        self._client, self._runner = AsyncClient(*urls, **options), asyncio.Runner(loop_factory=self.new_loop)

    def get_topic(self, topic: str) -> Mapping[str, Any]:
        return self._runner.run(self._client.get_topic(topic))

    def close(self) -> None:
        self._runner.close()


class OnUvloop(OnOneLoop):
    """Uvicorn uses this loop if it is installed."""

    new_loop = staticmethod(uvloop.new_event_loop)


type OpenClient = Callable[..., closing[Client | OnOneLoop]]


@pytest.fixture(params=[Client, OnOneLoop, OnUvloop], ids=["sync", "async", "uvloop"])
def open_client(request: pytest.FixtureRequest) -> OpenClient:
    return lambda *urls, **options: closing(request.param(*urls, **options))


def bytewise(response):
    return [bytes([byte]) for byte in response]


@pytest.mark.parametrize("response", [PLAIN, CHUNKED, b"HTTP/1.1 103 Early Hints\r\n\r\n" + PLAIN])
def test_fragmented_responses_share_one_connection(open_client, response):
    with serving(*bytewise(response)) as (url, accepted), open_client(url) as client:
        assert client.get_topic("t") == client.get_topic("t") == {"a": 1}
    assert len(accepted) == 1


@pytest.mark.parametrize("response", [PLAIN, b'HTTP/1.0 200 OK\r\n\r\n{"a":1}'])
def test_a_closed_connection_is_replaced_without_failover(open_client, response):
    with serving(response, close=True) as (url, accepted), Faulty(reply(200, {})) as fallback, open_client(url, fallback.url) as client:
        for _ in range(2):
            assert client.get_topic("t") == {"a": 1}
            wait_until(lambda: accepted[-1].fileno() < 0)


@pytest.mark.parametrize("response", [PLAIN, CHUNKED])
def test_responses_with_equal_heads_keep_their_own_bodies(open_client, response):
    for value in (1, 2):
        with serving(response.replace(b":1}", b":%d}" % value)) as (url, accepted), open_client(url) as client:
            assert client.get_topic("t") == client.get_topic("t") == {"a": value}
        assert len(accepted) == 1


def test_surplus_bytes_are_never_the_next_response(open_client):
    with serving(PLAIN + PLAIN.replace(b":1}", b":2}")) as (url, _), open_client(url) as client:
        assert client.get_topic("t") == client.get_topic("t") == {"a": 1}


@pytest.mark.parametrize(
    "response",
    [
        PLAIN[:-1],
        CHUNKED[:-20],
        OK + b"X-Id: 1\r\n",
        b"SSH-2.0\r\n\r\n",
        PLAIN.replace(b"7", b"-7"),
        PLAIN.replace(b"7", b"7\r\nContent-Length: 8"),
        PLAIN.replace(b"\r\n", b"\n"),
        PLAIN.replace(OK, OK + b"X-Folded: a\r\n b\r\n"),
    ],
)
def test_a_broken_response_is_a_lost_response(connect, single_attempt, response):
    with serving(response, close=True) as (url, _), pytest.raises(DedupError) as raised:
        connect(url).get_topic("t")
    assert (raised.value.code, raised.value.problem.applied) == ("no-reply", "unknown")


def test_the_timeout_covers_the_whole_response(connect):
    with serving(*bytewise(PLAIN), pause_s=0.05) as (url, _), pytest.raises(DedupError, match="timed out"):
        connect(url, deadline_ms=500).get_topic("t")


@pytest.mark.parametrize(
    "response",
    [
        OK + b'X-Content-Length: 1\r\ncontent-LENGTH: 7\r\nX-Id: Content-Length: 2\r\n\r\n{"a":1}',
        CHUNKED.replace(OK, OK + b"X-Id: 1\r\n"),
    ],
)
def test_other_headers_do_not_change_where_a_response_ends(open_client: OpenClient, response: bytes) -> None:
    with serving(response) as (url, accepted), open_client(url) as client:
        assert client.get_topic("t") == client.get_topic("t") == {"a": 1}
    assert len(accepted) == 1


def test_a_response_without_a_length_ends_with_its_connection(open_client: OpenClient) -> None:
    with serving(OK + b'\r\n{"a"', b":1}", close=True) as (url, _), open_client(url) as client:
        assert client.get_topic("t") == {"a": 1}


def test_a_connection_that_the_server_will_close_is_not_reused(open_client: OpenClient) -> None:
    with serving(PLAIN.replace(OK, OK + b"Connection: close\r\n")) as (url, accepted), open_client(url) as client:
        assert client.get_topic("t") == client.get_topic("t") == {"a": 1}
    assert len(accepted) == 2


def test_a_response_over_the_size_limit_is_lost(open_client: OpenClient, single_attempt: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dedup_client._response.RESPONSE_BYTES_MAX", 6)
    with serving(CHUNKED) as (url, _), open_client(url) as client, pytest.raises(DedupError, match="larger than 6 bytes"):
        client.get_topic("t")


def test_the_size_limit_applies_to_each_response_of_a_connection(open_client: OpenClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dedup_client._response.RESPONSE_BYTES_MAX", len(PLAIN))
    with serving(PLAIN) as (url, accepted), open_client(url) as client:
        assert client.get_topic("t") == client.get_topic("t") == {"a": 1}
    assert len(accepted) == 1


def test_a_cancelled_request_closes_its_connection() -> None:
    async def cancel(url: str, accepted: list[socket.socket]) -> None:
        async with AsyncClient(url) as client:
            request = asyncio.create_task(client.get_topic("t"))
            await asyncio.to_thread(wait_until, lambda: accepted)
            request.cancel()
            await asyncio.to_thread(wait_until, lambda: accepted[0].fileno() < 0)
        assert request.cancelled()

    with serving(PLAIN[:-1]) as (url, accepted):
        asyncio.run(cancel(url, accepted))


def test_a_request_in_flight_outlives_aclose_and_then_closes_its_connection() -> None:
    async def close_early(url: str, accepted: list[socket.socket]) -> None:
        async with AsyncClient(url) as client:
            request = asyncio.create_task(client.get_topic("t"))
            await asyncio.to_thread(wait_until, lambda: accepted)
        accepted[0].sendall(PLAIN)
        assert await request == {"a": 1}
        await asyncio.to_thread(wait_until, lambda: accepted[0].fileno() < 0)

    with serving() as (url, accepted):
        asyncio.run(close_early(url, accepted))


@pytest.mark.parametrize("client_type", [Client, OnOneLoop])
def test_an_address_that_hangs_leaves_time_for_the_next_one(monkeypatch, single_attempt, client_type):
    resolve = socket.getaddrinfo

    def two_addresses(host, *rest, **named):
        return [
            found for each in (["127.0.0.2", "127.0.0.1"] if host == "localhost" else [host]) for found in resolve(each, *rest, **named)
        ]

    with serving(PLAIN) as (url, _):
        hanging = ("127.0.0.2", int(url.rsplit(":", 1)[1]))
        with socket.create_server(hanging, backlog=0), socket.create_connection(hanging):
            monkeypatch.setattr(socket, "getaddrinfo", two_addresses)
            with closing(client_type(url.replace("127.0.0.1", "localhost"))) as client:
                assert client.get_topic("t") == {"a": 1}


def test_tls_verifies_the_certificate_and_the_host(tmp_path, monkeypatch, open_client):
    command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout key -out cert"
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True, timeout=60)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    with serving(PLAIN, tls=tls) as (url, _), Faulty(reply(200, {"fallback": True})) as fallback:
        with open_client(url, fallback.url) as client:
            assert client.get_topic("t") == {"fallback": True}
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert"))
        with open_client(url) as client:
            assert client.get_topic("t") == client.get_topic("t") == {"a": 1}
        with open_client(url.replace("127.0.0.1", "localhost"), fallback.url) as client:
            assert client.get_topic("t") == {"fallback": True}


def test_proxy_variables_apply_except_to_loopback(monkeypatch, connect):
    with Faulty(reply(200, {})) as proxy, Faulty(reply(200, {})) as server:
        monkeypatch.setenv("http_proxy", proxy.url)
        monkeypatch.setenv("no_proxy", "")
        # Another spelling of the server's address, which the client does not recognize as loopback.
        remote = server.url.replace("127.0.0.1", "127.1")
        connect(remote).get_topic("t")
        connect(f"{server.url}/base/").get_topic("t")
    assert [request.path for request in proxy.seen + server.seen] == [f"{remote}/v1/topics/t", "/base/v1/topics/t"]


def test_an_invalid_token_is_neither_sent_nor_shown(connect, single_attempt):
    with Faulty(reply(200, {})) as server, pytest.raises(DedupError) as raised:
        connect(server.url, token="secret\r\nx: y").get_topic("t")
    assert not server.seen
    assert "secret" not in str(raised.value)


def test_closed_clients_leave_no_sockets(demo):
    def open_sockets():
        return {target for path in Path("/proc/self/fd").iterdir() if "socket:" in (target := os.path.realpath(path))}

    async def use_and_close():
        before = open_sockets()
        for blocking, asynchronous in clients:
            with blocking:
                blocking.process_once("payments", demo.key(), lambda _: None, group="default")
            async with asynchronous:
                await asynchronous.process_once("payments", demo.key(), lambda _: None, group="default")
        await asyncio.to_thread(wait_until, lambda: open_sockets() <= before)

    # The references keep finalizers from closing the sockets.
    clients = [(Client(demo.eu), AsyncClient(demo.eu)) for _ in range(5)]
    asyncio.run(use_and_close())
