"""RabbitMQ from Debian's package."""

from collections.abc import Iterator
from contextlib import contextmanager

from .. import TIMEOUT_S, Process, accepts_connections, find_program, free_port, work_dir


@contextmanager
def rabbitmq() -> Iterator[str]:
    """Runs a node and yields its AMQP URL."""
    # The wrapper of the same name in /usr/sbin would switch to the system's user and data.
    program = find_program("rabbitmq-server", "/usr/lib/rabbitmq/bin")
    port, epmd_port = free_port(), free_port()
    with work_dir() as directory:
        (directory / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = 127.0.0.1:{port}\n"
            # The default of 10 s would disconnect a client that stalls on a busy machine.
            f"handshake_timeout = {TIMEOUT_S * 1000}\n"
        )
        (directory / "plugins").write_text("[].")
        env = {
            "PATH": "/usr/bin:/bin",
            "ERL_EPMD_PORT": str(epmd_port),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODENAME": f"dedup{port}@localhost",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_MNESIA_BASE": str(directory / "data"),
            "RABBITMQ_LOG_BASE": str(directory / "log"),
            "RABBITMQ_PID_FILE": str(directory / "pid"),
            "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
            "RABBITMQ_CONF_ENV_FILE": "/dev/null",
            # Makes the script exec the node instead of forking it, so that signals reach it.
            "RABBITMQ_ALLOW_INPUT": "1",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": (
                "-noinput -kernel inet_dist_use_interface {127,0,0,1} +S 1:1"
                # Idle schedulers would otherwise spin.
                " +sbwt none +sbwtdcpu none +sbwtdio none"
            ),
        }
        # Otherwise the node starts its own port mapper, which outlives it.
        with Process(["epmd"], directory / "epmd.log", env, unprivileged=True) as epmd:
            epmd.wait_until_ready(lambda: accepts_connections(epmd_port))
            with Process([program], directory / "rabbitmq.log", env, unprivileged=True) as node:
                node.wait_until_ready(lambda: accepts_connections(port))
                yield f"amqp://guest:guest@127.0.0.1:{port}"
