"""Commands and background servers, with deadlines."""

import contextlib
import os
import random
import socket
import subprocess
import time

DEADLINE_SECONDS = 120


def run(*command, **options):
    """Runs a command to completion and returns its output."""
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, **options
    )
    assert result.returncode == 0, f"{command}:\n{result.stdout}{result.stderr}"
    return result.stdout


# Outside the ephemeral range, where any connection could take a port before its server binds it.
_unused_ports = random.SystemRandom().sample(range(7_000, 10_000), 3_000)


def free_port():
    """Returns a free loopback port that no earlier call has returned."""
    while True:
        port = _unused_ports.pop()
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def wait_until(condition, describe):
    """Returns the condition's first true result. `describe` explains a timeout."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, describe()
        time.sleep(0.1)
    return result


class Process(contextlib.AbstractContextManager):
    """A background process that logs to a file. It dies if the test runner does."""

    def __init__(self, log, *command, user=None, **options):
        self.log = log
        switch = [f"--reuid={user}", f"--regid={user}", "--clear-groups"] if user else []
        with log.open("w") as output:
            self.child = subprocess.Popen(
                ["/usr/bin/setpriv", *switch, "--pdeathsig=KILL", *map(os.fspath, command)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                **options,
            )

    def output(self):
        return self.log.read_text()

    def wait_until(self, condition):
        """Waits for a condition, and fails if the process exits first."""

        def check():
            is_running = self.child.poll() is None
            with contextlib.suppress(ConnectionRefusedError):
                if result := condition():
                    return result
            assert is_running, f"{self.log.name} ended early:\n{self.output()[-4000:]}"
            return None

        return wait_until(check, lambda: self.output()[-4000:])

    def finish(self):
        """Waits for the process to succeed, and returns its output."""
        assert self.child.wait(DEADLINE_SECONDS) == 0, self.output()
        return self.output()

    def __exit__(self, *_):
        self.child.kill()
        self.child.wait()
