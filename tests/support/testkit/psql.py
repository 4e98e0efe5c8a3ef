"""Long-running psql sessions."""

import subprocess

from .postgres import Postgres
from .process import environment


class Session:
    """An open `psql` process, for queries that run too often to start one each time."""

    def __init__(self, postgres: Postgres, database: str, user: str = "postgres") -> None:
        self._process = subprocess.Popen(
            postgres.psql(database, user),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment(),
        )

    def value(self, query: str) -> str:
        """Runs a query that returns one row."""
        assert self._process.stdin and self._process.stdout
        print(f"{query};", file=self._process.stdin, flush=True)
        if not (line := self._process.stdout.readline()):
            raise RuntimeError(f"psql failed: {query}")
        return str(line).strip()

    def close(self) -> None:
        self._process.communicate()
