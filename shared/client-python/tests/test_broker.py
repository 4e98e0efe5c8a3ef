"""What to tell the broker, by the table that all clients are held to."""

from __future__ import annotations

from pathlib import Path

import pytest

from dedup_client import Advice, Problem
from dedup_client.decisions import read_check
from dedup_client.machines import EventAnswer

TABLE = (Path(__file__).parents[3] / "tests/clients/advice.txt").read_text().splitlines()


@pytest.mark.parametrize("row", [line for line in TABLE if not line.startswith("#")])
def test_advice(row: str) -> None:
    match row.replace(" = ", " ").split():
        case "verdict", word, outcome, advice:
            decision = read_check({"verdict": word, "outcome": outcome})
            assert getattr(decision, "advice", None) is Advice(advice)
        case "problem", code, status, pointer, advice:
            assert Problem.read({"code": code, "pointer": pointer}, int(status)).advice is Advice(advice)
        case "event", word, advice:
            assert EventAnswer.read({"verdict": word}).advice is Advice(advice)
        case _:
            pytest.fail("no such row")
