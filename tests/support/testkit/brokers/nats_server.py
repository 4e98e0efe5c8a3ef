"""NATS with JetStream."""

from collections.abc import Iterator
from contextlib import contextmanager

from .. import Process, accepts_connections, find_program, free_port, work_dir


@contextmanager
def nats(*, jetstream: bool = True) -> Iterator[str]:
    """Runs a server and yields its URL."""
    port = free_port()
    command = [find_program("nats-server"), "-a", "127.0.0.1", "-p", str(port)]
    command += ["-js", "-sd", "."] if jetstream else []
    with work_dir() as directory, Process(command, directory / "nats.log") as server:
        server.wait_until_ready(lambda: accepts_connections(port))
        yield f"nats://127.0.0.1:{port}"
