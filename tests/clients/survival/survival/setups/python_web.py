"""The Python middlewares, under their usual servers."""

import sys
from pathlib import Path

from testkit import ROOT, Process

from ..application import Application
from ..web import WebApplication

APPS = ROOT / "tests/clients/survival/apps/python_web"


class PythonServer(WebApplication):
    def serve(self, log: Path, *arguments: str) -> Process:
        env = self.context.env | {"PYTHONPATH": str(APPS)}
        return Process([sys.executable, "-m", *arguments], log, env, group=True)


class Gunicorn(PythonServer):
    """Its one sync worker serves the unrelated requests too."""

    name = "gunicorn"

    def process(self, log: Path) -> Process:
        return self.serve(log, "gunicorn", f"--bind=127.0.0.1:{self.port}", "flask_api:app")


class Uvicorn(PythonServer):
    name = "uvicorn"

    def process(self, log: Path) -> Process:
        return self.serve(log, "uvicorn", f"--port={self.port}", "fastapi_api:app")


SETUPS: list[type[Application]] = [Gunicorn, Uvicorn]
