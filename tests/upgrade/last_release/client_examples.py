"""Compiles or type-checks the example programs of a release against today's clients."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from testkit import ROOT, work_dir

from manual import Break, all_blocks, blocks, user_pages

# The files to compile, with the name of the example that each holds.
Sources = dict[Path, str]
# The manual's fragments assume these names.
PYTHON_PRELUDE = "from dedup_client import *\nclient: {}Client\n"
# One TypeScript example continues another, and calls the reader's own functions.
TYPESCRIPT_PRELUDE = """import { Client, idempotent } from 'dedup-client';
declare const client: Client;
declare function createCharge(cents: number, options: object): Promise<{ id: string }>;
declare function findCharge(orderId: string): Promise<{ id: string } | undefined>;
"""


def programs(release: Path, pattern: str) -> Sources:
    files = release.glob(f"infra/examples/{pattern}")
    return {file: str(file.relative_to(release)) for file in files}


def compile_errors(kind: str, sources: Sources, cwd: Path, *command: str | Path) -> Iterator[Break]:
    """An error outside the examples raises an exception, so that nothing can excuse it."""
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=600)
    output = done.stdout + done.stderr
    lines = re.findall(r"^([^\s:(]+)[:(](\d+[\d,:)]* (?!note|warning).*)", output, re.M)
    errors = [(sources.get(cwd / file), text) for file, text in lines]
    if not sources or not all(name for name, _ in errors) or (done.returncode != 0 and not errors):
        raise RuntimeError(f"{command[0]} failed on {len(sources)} examples:\n{output}")
    yield from ((f"{kind} {name}", f"line {text}") for name, text in errors)


def python(release: Path) -> Iterator[Break]:
    """Other libraries count as untyped, and a fragment may use names that it does not define."""
    examples = [(block.name, block.code) for block in all_blocks(release, "python")]
    for pattern in "*.py", "*/*.py":
        examples += [(name, file.read_text()) for file, name in programs(release, pattern).items()]
    with work_dir() as directory:
        sources = {directory / f"example_{n}.py": name for n, (name, _) in enumerate(examples)}
        for file, (_, code) in zip(sources, examples, strict=True):
            prelude = PYTHON_PRELUDE.format("Async" if "await client" in code else "")
            file.write_text(code if "Client" in code else prelude + code)
        (directory / "mypy.ini").write_text(
            f"[mypy]\nmypy_path = {ROOT}/shared/client-python/src\ncheck_untyped_defs = True\n"
            "no_site_packages = True\nignore_missing_imports = True\nfollow_imports = silent\n"
            "disable_error_code = name-defined, var-annotated, top-level-await\n"
            "strict_optional = False\n"
            "[mypy-dedup_client.*]\nignore_missing_imports = False\n"
        )
        yield from compile_errors("python", sources, directory, "mypy", *sources)


def typescript(release: Path) -> Iterator[Break]:
    project, sources = release / "infra/examples/node", programs(release, "node/src/*.ts")
    for number, block in enumerate(all_blocks(release, "ts")):
        sources[project / f"manual-{number}.ts"] = block.name
        prelude = TYPESCRIPT_PRELUDE if "findCharge" in block.code else ""
        (project / f"manual-{number}.ts").write_text(prelude + block.code)
    client = f"{ROOT}/shared/client-typescript/dist"
    paths = {"dedup-client": [f"{client}/index.d.ts"], "dedup-client/*": [f"{client}/*/index.d.ts"]}
    options = {"noEmit": True, "rootDir": ".", "paths": paths}
    config = {"extends": "./tsconfig.json", "compilerOptions": options, "include": ["src", "*.ts"]}
    (project / "today.json").write_text(json.dumps(config))
    tsc = "node_modules/.bin/tsc"
    return compile_errors("typescript", sources, project, tsc, "--project", "today.json")


def go(release: Path) -> Iterator[Break]:
    project = release / "infra/examples/go"
    replace = f"dedup.invalid/dedup={ROOT}/shared/client-go"
    subprocess.run(["go", "mod", "edit", "-replace", replace], cwd=project, check=True, timeout=60)
    build = ["go", "build", "-mod=mod", "-gcflags=-e", "-o", "/dev/null", "."]
    return compile_errors("go", programs(release, "go/*.go"), project, *build)


def java(release: Path) -> Iterator[Break]:
    """Compiles the example projects, and each page's complete files, with today's libraries."""
    paths = [ROOT / "tests/clients/jvm/listeners/boot4/target/test-classpath.txt"]
    paths += sorted(ROOT.glob("infra/examples/*/target/test-classpath.txt"))
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xmaxerrs", "1000"]
    javac += ["-cp", ":".join(path.read_text().strip() for path in paths)]
    with work_dir() as directory:
        sources = programs(release, "*/src/**/*.java")
        for number, page in enumerate(user_pages(release)):
            for block in blocks(release, page, "java"):
                if found := re.match(r"package .*?^public \w+ (\w+)", block.code, re.M | re.S):
                    # Pages declare classes of the same name, so each gets its own package.
                    file = directory / f"page{number}" / f"{found[1]}.java"
                    file.parent.mkdir(exist_ok=True)
                    file.write_text(re.sub(r"\Apackage .*", f"package page{number};", block.code))
                    sources[file] = block.name
        yield from compile_errors("java", sources, directory, *javac, "-d", directory, *sources)
