"""Holds the in-memory stand-in of each client to the responses of the real service."""

import json
import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from testkit import DedupStart, Instance, Json

from sequences import SEQUENCES, random_sequence
from stand_ins import STAND_INS, start_stand_in
from transcripts import record_real, record_stand_in

FIRST_SEED = int(os.environ.get("DEDUP_FUZZ_SEED", "1"))
RANDOM_COUNT = 12 * int(os.environ.get("DEDUP_REPEAT", "1"))
ALL = SEQUENCES | {f"random-{seed}": random_sequence(seed) for seed in range(FIRST_SEED, FIRST_SEED + RANDOM_COUNT)}
UNSUPPORTED = {
    "/v1/ids": ("POST", "/v1/ids", {}),
    "/v1/machines/m/events": ("POST", "/v1/machines/m/events", {"entity": "e", "event": "paid", "event_id": "p"}),
    "/v1/topics/t/tokens": ("POST", "/v1/topics/t/tokens", {}),
    "/v1/topics/t/records/forget": ("POST", "/v1/topics/t/records/forget", {"key": "k", "reason": "r"}),
    "DELETE": ("DELETE", "/v1/topics/t", None),
    "sent_at": ("POST", "/v1/topics/t/claims", {"key": "k", "sent_at": "Thu, 24 Dec 2020 10:00:00 GMT"}),
    "mode": ("PUT", "/v1/topics/t", {"window_ms": 1000, "mode": "observe"}),
    "consistency": ("PUT", "/v1/topics/t", {"window_ms": 1000, "consistency": "eventual"}),
    "keep_results_ms": ("PUT", "/v1/topics/t", {"window_ms": 1000, "keep_results_ms": 0}),
    "dry_run": ("PUT", "/v1/topics/t?dry_run=true", {"window_ms": 1000}),
    "stop_enforcing": ("PUT", "/v1/topics/t?stop_enforcing=true", {"window_ms": 1000}),
    "has keys": ("PUT", "/v1/topics/used", {"window_ms": 1000}),
}


@pytest.fixture(scope="module")
def real_transcripts(request: pytest.FixtureRequest, service: DedupStart) -> dict[str, Future[list[Json]]]:
    """Records each selected sequence once. The timed ones overlap, after the others have warmed the service up."""
    names = {item.callspec.params["name"] for item in request.session.items if item.originalname == "test_same_responses"}
    transcripts = {}
    for is_timed, threads in (False, 1), (True, 8):
        with ThreadPoolExecutor(threads) as pool:
            transcripts |= {name: pool.submit(record_real, service.api, ALL[name]) for name in names if ALL[name].is_timed == is_timed}
    return transcripts


@pytest.fixture(scope="module", params=STAND_INS)
def stand_in(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Instance]:
    with start_stand_in(request.param, tmp_path_factory.mktemp("stand-in") / "log") as started:
        yield started.api


@pytest.mark.parametrize("name", ALL)
def test_same_responses(real_transcripts: dict[str, Future[list[Json]]], stand_in: Instance, name: str) -> None:
    expected = real_transcripts[name].result()
    for number, (real, imitated) in enumerate(zip(expected, record_stand_in(stand_in, ALL[name]), strict=True)):
        if real != imitated:
            earlier = [f"{entry.get('request')} -> {entry.get('response', {}).get('verdict', '')}" for entry in expected[:number]]
            lines = [*earlier, f"service:  {json.dumps(real)[:1500]}", f"stand-in: {json.dumps(imitated)[:1500]}"]
            pytest.fail("\n".join(lines), pytrace=False)


@pytest.mark.parametrize("named", UNSUPPORTED)
def test_an_unsupported_call_names_itself(stand_in: Instance, named: str) -> None:
    stand_in.call("POST", "/v1/topics/used/checks", {"key": "k"})
    status, text = stand_in.request(*UNSUPPORTED[named])
    problem = json.loads(text)
    assert (status, problem["status"], problem["code"]) == (422, 422, "unsupported-in-memory")
    assert named in problem["detail"]
    assert "real service" in problem["detail"]


def test_a_topic_can_be_pinned_to_any_region(stand_in: Instance) -> None:
    stand_in.call("PUT", "/v1/topics/pinned", {"window_ms": 1000, "pinned_region": "eu"})
    assert stand_in.call("GET", "/v1/topics/pinned")["pinned_region"] == "eu"


def test_an_undeclared_topic_has_the_defaults(service: DedupStart, stand_in: Instance) -> None:
    service.api.call("PUT", "/v1/topics/undeclared", {"window_ms": 86_400_000})
    real, imitated = (api.call("GET", "/v1/topics/undeclared") for api in (service.api, stand_in))
    assert {**imitated, "homes": None, "pinned_region": None} == {**real, "homes": None, "pinned_region": None}
