"""Sends completions and releases. A result or note that the service rejects is left out, so that the claim still ends."""

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import TypeAlias

from . import _calls as calls
from ._attempts import Settings, Steps
from .broker import Advice
from .decisions import NONE_RESULT
from .errors import Problem
from .once import RELEASE_S_MAX, log
from .questions import Complete, Release

Ending: TypeAlias = Complete | Release


def send(settings: Settings, endings: Sequence[Ending], deadline_s: float) -> Steps[list[Problem | None]]:
    """Sends the completions, then the releases. Returns the problem of each, or None if it was recorded."""
    problems: list[Problem | None] = [None] * len(endings)
    dropped_results: dict[int, str] = {}
    for kind, limit_s in (Complete, deadline_s), (Release, min(deadline_s, RELEASE_S_MAX)):
        # Work that an inbox runs again has no claim to end.
        unsent = {n: ending for n, ending in enumerate(endings) if isinstance(ending, kind) and ending.claim_token}
        deadline = time.monotonic() + limit_s
        while unsent:
            sent, unsent = unsent, {}
            answers = yield from calls.end_all(settings, list(sent.values()), max(deadline - time.monotonic(), 1))
            for (n, ending), answer in zip(sent.items(), answers, strict=True):
                if isinstance(answer, Problem):
                    if reduced := _without_rejected_part(ending, answer):
                        unsent[n] = reduced
                        if isinstance(ending, Complete) and answer.code != "already-completed":
                            dropped_results[n] = answer.code
                    else:
                        problems[n] = answer
    # A completion that is still unrecorded keeps its result for the next try.
    for n, code in dropped_results.items():
        if problems[n] is None:
            log.warning("the service rejected a result (%s); duplicates will not get it", code)
    for ending, problem in zip(endings, problems, strict=True):
        if problem is None and isinstance(ending, Complete) and ending._on_recorded:
            ending._on_recorded()
    return problems


def may_pass(problem: Problem) -> bool:
    """Whether the same request can succeed later: after an outage, with a new token, or when a gateway finds the service again."""
    return problem.may_repeat or problem.status == 401 or problem.code == f"http-{problem.status}"


def _without_rejected_part(ending: Ending, problem: Problem) -> Ending | None:
    rejected = problem.advice in (Advice.STOP, Advice.DEAD_LETTER) and problem.status not in (401, 404)
    if isinstance(ending, Release):
        return replace(ending, note=None) if rejected and ending.note is not None else None
    if ending.result is None:
        return None
    if ending.result == NONE_RESULT and problem.code == "already-completed":
        # The handler may have completed the claim itself, with sql.complete.
        return replace(ending, result=None)
    # A server that rejects a large body may reset the connection before its 413 arrives.
    if rejected or (problem.status == 0 and len(ending.result.body or b"") > calls.BODY_BYTES_MAX):
        return replace(ending, result=None)
    return None
