"""Prints the release's version. Fails if a package or the executable has a different one.

Run it in the repository root: python3 infra/release/version.py [EXECUTABLE]
"""

import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree import ElementTree


def read_toml(path: str) -> dict[str, Any]:
    return tomllib.loads(Path(path).read_text())


def maven_versions(directory: Path) -> Iterator[tuple[str, str]]:
    """Yields the versions of a project, its parent and its modules."""
    pom = (directory / "pom.xml").resolve().relative_to(Path.cwd())
    project = ElementTree.parse(pom)
    for path in ["{*}version", "{*}parent/{*}version"]:
        if version := project.findtext(path):
            yield str(pom), version
    for module in project.iterfind("{*}modules/{*}module"):
        yield from maven_versions(directory / str(module.text))


def package_versions() -> Iterator[tuple[str, str]]:
    crate = "shared/client/Cargo.toml"
    if (version := read_toml(crate)["package"]["version"]) != {"workspace": True}:
        yield crate, version
    wheel = "shared/client-python/pyproject.toml"
    yield wheel, read_toml(wheel)["project"]["version"]
    npm = "shared/client-typescript/package.json"
    yield npm, json.loads(Path(npm).read_text())["version"]
    chart = Path("infra/helm/dedup/Chart.yaml")
    for field in ["version", "appVersion"]:
        [version] = re.findall(rf"^{field}: *(\S+)", chart.read_text(), re.MULTILINE)
        yield f"{chart} ({field})", version.strip("\"'")
    yield from maven_versions(Path("infra/release"))


def main(executable: str | None = None) -> None:
    expected = read_toml("Cargo.toml")["workspace"]["package"]["version"]
    found = list(package_versions())
    if executable:
        output = subprocess.check_output([executable, "--version"], text=True, timeout=60)
        found.append((executable, output.split()[1]))
    errors = [
        f"error: {source} has version {version}, but Cargo.toml has {expected}"
        for source, version in found
        if version != expected
    ]
    if errors:
        sys.exit("\n".join(errors))
    print(expected)


if __name__ == "__main__":
    main(*sys.argv[1:])
