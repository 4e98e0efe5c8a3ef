"""Free loopback ports.

For shell scripts, `python3 -I ports.py PID` prints a port that stays reserved until PID exits.
"""

import random
import socket
import subprocess
import sys

# The Rust testbed reserves these with the same locks. `dedup start` and `dedup demo` use ports from
# 15,000, and Linux gives those from 32,768 to outgoing connections.
PORTS = range(10_000, 15_000)

_reservations: list[socket.socket] = []


def free_port() -> int:
    """Returns an unused port that no other test receives while this process lives."""
    return free_ports(1)[0]


def free_ports(count: int) -> range:
    """Like `free_port`, for consecutive ports."""
    for _ in range(1000):
        first = random.SystemRandom().randint(PORTS.start, PORTS.stop - count)
        ports = range(first, first + count)
        if all(_reserve(port) for port in ports):
            return ports
    raise RuntimeError(f"found no {count} free ports in {PORTS}")


def accepts_connections(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _reserve(port: int) -> bool:
    # An abstract socket is a machine-wide lock that disappears with its process.
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0dedup-test-port-{port}")
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
    except OSError:
        lock.close()
        return False
    _reservations.append(lock)
    return True


if __name__ == "__main__":
    print(free_port())
    subprocess.Popen(
        ["tail", f"--pid={int(sys.argv[1])}", "--follow", "/dev/null"],
        pass_fds=[lock.fileno() for lock in _reservations],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
