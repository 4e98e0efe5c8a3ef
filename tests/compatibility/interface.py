"""Lists the public names of a release: flags, settings, SQL functions and metrics."""

import re
from collections.abc import Iterator
from pathlib import Path

from testkit import Instance, run
from testkit.deployment import Deployment

SQL_FUNCTIONS = """
SELECT proname || '(' || pg_get_function_arguments(oid) || ')'
  FROM pg_proc
 WHERE pronamespace = 'dedup'::regnamespace AND has_function_privilege('dedup_app', oid, 'EXECUTE')
"""
PROGRAM_SOURCES = ["shared/store/src", "shared/maintenance/src", "services"]
# Values for the settings that the sample configuration leaves empty. The files need not exist.
PLACEHOLDERS = {
    "callers.token_sha256": "ab" * 32,
    "callers.certificate": "payments.example.net",
    "tls.certificate": "server.pem",
    "tls.key": "server.key",
    "tls.client_ca": "clients.pem",
    "jwt.issuer": "https://issuer.example.net",
    "jwt.audience": "dedup",
    "jwt.jwks": "jwks.json",
}
# Some settings exclude each other. Each file omits the ones listed here.
OMITTED = {
    "dedup.toml": {"callers.certificate"},
    "dedup-certificate.toml": {"callers.token_sha256"},
}


def flags(executable: Path, *command: str) -> Iterator[str]:
    """Yields every subcommand and flag that `--help` shows below a command."""
    text = run(executable, *command, "--help")
    for names in re.findall(r"^  (?:(-\w), |    )(--[\w-]+)", text, re.MULTILINE):
        if "--help" not in names:
            yield from (" ".join([*command, name]) for name in names if name)
    section = "".join(re.findall(r"[Cc]ommands:\n((?:.+\n)+)", text))
    for name in re.findall(r"^  ([\w-]+)", section, re.MULTILINE):
        if name != "help":
            yield " ".join([*command, name])
            yield from flags(executable, *command, name)


def sql_functions(deployment: Deployment) -> list[str]:
    return deployment.sql(SQL_FUNCTIONS).splitlines()


def has_column(deployment: Deployment, table: str, column: str) -> bool:
    condition = f"attrelid = to_regclass('dedup.{table}') AND attname = '{column}'"
    return deployment.sql(f"SELECT count(*) FROM pg_attribute WHERE {condition}") == "1"


def sql_names(source: Path) -> Iterator[str]:
    """Yields the name of every SQL function that the programs in a checkout may call."""
    for directory in PROGRAM_SOURCES:
        for file in (source / directory).rglob("*.rs"):
            if not {"bench", "demo"} & set(file.relative_to(source).parts):
                text = re.sub(r"^\s*//.*", "", file.read_text(), flags=re.MULTILINE)
                yield from re.findall(r"\bdedup\.([a-z_0-9]+)\(", text)
                # Some statements are put together from a versioned name and its arguments.
                yield from re.findall(r"\b[a-z_]+_v\d+\b", text)


def metrics(instance: Instance) -> list[str]:
    return re.findall(r"^# TYPE (\S+)", instance.request("GET", "/metrics")[1], re.MULTILINE)


def config_lines(sample: str) -> Iterator[tuple[str, str]]:
    """Yields the name and TOML of every table and setting, including those commented out."""
    table = ""
    for raw in sample.splitlines():
        line = raw.removeprefix("# ").partition(" #")[0].rstrip()
        if header := re.fullmatch(r"\[+([\w.]+)\]+", line):
            table = header[1]
            yield table, f"\n{line}"
        elif setting := re.fullmatch(r"(\w+) = (.+)", line):
            name = f"{table}.{setting[1]}"
            yield name, f'{setting[1]} = "{PLACEHOLDERS[name]}"' if setting[2] == '""' else line


def configs(sample: str) -> Iterator[tuple[str, str]]:
    """Yields the names and texts of files that together use every setting of the sample."""
    lines = list(config_lines(sample))
    missing = {name for name, _ in lines}
    for file, omitted in OMITTED.items():
        if missing - omitted:
            yield file, "".join(f"{line}\n" for name, line in lines if name not in omitted)
            missing &= omitted
