"""NATS with JetStream."""

from collections.abc import Iterator
from contextlib import contextmanager

from .. import Process, accepts_connections, find_program, free_port, work_dir


@contextmanager
def nats(*, jetstream: bool = True, config: str = "") -> Iterator[str]:
    """Runs a server and yields its URL. `config` is the text of its configuration file."""
    port = free_port()
    command = [find_program("nats-server"), "-c", "nats.conf", "-a", "127.0.0.1", "-p", str(port)]
    command += ["-js", "-sd", "."] if jetstream else []
    with work_dir() as directory:
        (directory / "nats.conf").write_text(f"server_name: test\n{config}\n")
        with Process(command, directory / "nats.log") as server:
            server.wait_until_ready(lambda: accepts_connections(port))
            yield f"nats://127.0.0.1:{port}"
