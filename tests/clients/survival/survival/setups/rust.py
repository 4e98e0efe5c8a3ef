"""The Rust client's middlewares."""

from pathlib import Path

from testkit import ROOT, Process

from ..application import Application
from ..web import WebApplication


class Axum(WebApplication):
    name = "axum"

    def process(self, log: Path) -> Process:
        env = self.context.env | {"ADDRESS": f"127.0.0.1:{self.port}"}
        return Process([ROOT / "target/debug/dedup-survival", self.name], log, env)


class Actix(Axum):
    name = "actix"


SETUPS: list[type[Application]] = [Axum, Actix]
