"""Runs the `sh` blocks of a release's manual against today's executable."""

import re
import signal
from collections.abc import Iterator
from pathlib import Path

from testkit import DEDUP_BIN, Process, free_ports, work_dir
from testkit.dedup import LONG_LIMITS, LONG_STORE_TIMEOUTS

from manual import Block, Break, blocks

SEPARATOR = "=== next example"
FAILED = "=== exit status"


def examples(release: Path) -> list[Block]:
    """Only some pages need nothing but the README's set-up. The release's own test lists them."""
    test = (release / "tests/server/repository/documents/mod.rs").read_text()
    pages = re.findall(r'"(.+)"', re.findall(r"const WITH_EXAMPLES.*?\];", test, re.S)[0])
    found = [block for page in pages for block in blocks(release, release / page, "sh")]
    return [block for block in found if not block.code.startswith("make ")]


def is_as_shown(printed: str, shown: str) -> bool:
    """The shown lines must occur in order, and `…` stands for any text."""
    lines = (line.rstrip() for line in printed.splitlines())
    patterns = [".*".join(map(re.escape, line.rstrip().split("…"))) for line in shown.splitlines()]
    has_failed = FAILED in printed or '"type":"/problems/' in printed
    return not has_failed and all(any(re.fullmatch(p, line) for line in lines) for p in patterns)


def run_examples(release: Path) -> Iterator[Break]:
    """One shell runs all examples, because later ones use the variables of earlier ones."""
    found, ports = examples(release), free_ports(3)
    script = f'set -u\ntrap \'echo "{FAILED} $?"\' ERR\ndedup() {{ "$EXECUTABLE" "$@"; }}\n'
    script += "".join(f"echo '{SEPARATOR}'\n{block.code}" for block in found)
    for offset, port in enumerate(ports):
        script = script.replace(f"localhost:{8080 + offset}", f"localhost:{port}")
    with work_dir() as directory:
        directory.chmod(0o755)  # Under root, Postgres and Redis run as other users.
        address = f"127.0.0.1:{ports[0]}"
        env = LONG_LIMITS | LONG_STORE_TIMEOUTS | {"DEDUP_DATA_DIR": f"{directory}/data"}
        env |= {"DEDUP_DRAIN_MS": "0", "DEDUP_URL": f"http://{address}"}
        start = [str(DEDUP_BIN), "start", "--regions", "eu,us,ap", "--listen", address]
        with Process(start, directory / "start.log", env, death_signal=signal.SIGTERM) as server:
            server.wait_until_ready(lambda: "\nReady" in server.output())
            bash = ["bash", "-c", script.replace("/tmp/", f"{directory}/")]
            env = env | {"EXECUTABLE": str(DEDUP_BIN)}
            with Process(bash, directory / "examples.log", env, cwd=release, group=True) as shell:
                shell.wait()
                outputs = shell.output().split(f"{SEPARATOR}\n")[1:]
    if not found or len(outputs) != len(found):
        raise RuntimeError(f"only {len(outputs)} of {len(found)} examples ran: {outputs[-1:]}")
    for block, printed in zip(found, outputs, strict=True):
        if not is_as_shown(printed, block.output):
            yield f"sh {block.name}", f"{block.code}expected:\n{block.output}printed:\n{printed}"
