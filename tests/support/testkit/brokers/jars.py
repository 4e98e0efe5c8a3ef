"""Resolves a broker's jars with Maven and verifies them against jars.sha256 next to its POM.

After changing a POM, run the tests once and record the checksums that their error prints.
"""

import fcntl
import hashlib
import subprocess
from functools import cache
from pathlib import Path

from .. import ROOT, find_program

MODULES = ROOT / "tests/support/java"
DOWNLOAD_TIMEOUT_S = 900
# The jars match their checksums, so verifying their bytecode would only slow each start.
SKIP_VERIFICATION = ["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]


@cache
def class_path(name: str) -> str:
    """Returns the class path of `kafka` or `rocketmq`. Downloads it unless `build_java` has."""
    module = MODULES / name
    if not _is_current(module):
        (ROOT / "target").mkdir(exist_ok=True)
        with (ROOT / "target/maven.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not _is_current(module):
                _download(module)
    return ":".join(map(str, _jars(module)))


def _jars(module: Path) -> list[Path]:
    listing = module / "target/test-classpath.txt"
    paths = listing.read_text().split(":") if listing.exists() else []
    return sorted(filter(Path.is_file, map(Path, paths)), key=lambda jar: jar.name)


def _checksums(module: Path) -> str:
    return "".join(
        f"{hashlib.sha256(jar.read_bytes()).hexdigest()}  {jar.name}\n" for jar in _jars(module)
    )


def _is_current(module: Path) -> bool:
    return _checksums(module) == (module / "jars.sha256").read_text()


def _download(module: Path) -> None:
    command = [find_program("mvn"), "--batch-mode", "--quiet", "dependency:build-classpath"]
    command.append("-Dmdep.outputFile=target/test-classpath.txt")
    subprocess.run(command, cwd=module, check=True, timeout=DOWNLOAD_TIMEOUT_S)
    if not _is_current(module):
        raise RuntimeError(f"these jars differ from {module}/jars.sha256:\n{_checksums(module)}")
