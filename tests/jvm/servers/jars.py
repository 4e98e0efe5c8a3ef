"""Resolves a broker's jars with Maven and verifies them against tests/jvm/NAME/jars.sha256.

After changing a POM, run the tests once and record the jars that they reject:

    (cd target/jvm/NAME && LC_ALL=C sha256sum *.jar) > tests/jvm/NAME/jars.sha256
"""

import fcntl
import hashlib
import shutil
import subprocess
from pathlib import Path

from .host import ROOT
from .process import find_program

DOWNLOAD_TIMEOUT_S = 600


def class_path(name: str) -> str:
    """Returns the class path of `kafka` or `rocketmq`, downloading it on first use."""
    module = ROOT / "tests/jvm" / name
    directory = ROOT / "target/jvm" / name
    expected = set((module / "jars.sha256").read_text().splitlines())
    directory.parent.mkdir(parents=True, exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if _checksums(directory) != expected:
            _download(module, directory)
            if different := _checksums(directory) ^ expected:
                jars = ", ".join(sorted({line.split()[1] for line in different}))
                raise RuntimeError(f"{directory} does not match {module}/jars.sha256: {jars}")
    return ":".join(map(str, sorted(directory.glob("*.jar"))))


def _checksums(directory: Path) -> set[str]:
    return {
        f"{hashlib.sha256(jar.read_bytes()).hexdigest()}  {jar.name}"
        for jar in directory.glob("*.jar")
    }


def _download(module: Path, directory: Path) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    command = [find_program("mvn"), "--batch-mode", "--quiet", "--file", str(module / "pom.xml")]
    goal = ["dependency:copy-dependencies", f"-DoutputDirectory={directory}"]
    subprocess.run([*command, *goal], check=True, timeout=DOWNLOAD_TIMEOUT_S)
