"""An arq worker, on Redis."""

import sys
from collections.abc import Sequence
from pathlib import Path

from testkit import ROOT, Process, Redis

from ..application import Application, Context, order_json

APP = ROOT / "tests/clients/survival/apps/arq"
# arq needs an older redis-py than the shared environment has.
PACKAGES = ROOT / "target/survival/arq"


class Arq(Application):
    name = "arq"
    build = f"""
        use_uv
        quietly 400 "$uv" pip sync --python "{sys.executable}" --target "{PACKAGES}" \\
            "{APP}/requirements.txt"
    """
    # A job stays locked for its timeout of five minutes, plus ten seconds.
    redelivery_s = 310

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        redis = context.cleanup.enter_context(Redis())
        self._env = context.env | {"REDIS_URL": redis.url, "PYTHONPATH": str(PACKAGES)}

    def process(self, log: Path) -> Process:
        command = [sys.executable, "-m", "arq", "worker.WorkerSettings"]
        return Process(command, log, self._env, cwd=APP)

    def send(self, orders: Sequence[str], partition: int) -> None:
        jobs = [order_json(order).decode() for order in orders]
        command = [sys.executable, str(APP / "send.py"), *jobs]
        Process(command, self.context.directory / "send.log", self._env).run()


SETUPS: list[type[Application]] = [Arq]
