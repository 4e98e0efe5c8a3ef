"""Runs the scenarios that share one configuration, in two phases.

The first phase does everything that needs much CPU time and has no time limit: it starts the targets and runs the untimed
scenarios. The second runs the timed scenarios, which mostly wait. The suite's own load therefore cannot expire a lease.
"""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from steps import Run, substitute

BUSY_TARGETS_MAX = 3
# Timed scenarios per target.
OVERLAPPING_MAX = 6
# On a busy machine, the retries of more scenarios than this delay the relay beyond a short deadline.
OVERLAPPING_WITH_SHORT_LIMITS_MAX = 2
SHORT_LIMITS = {"deadline_ms", "backend_timeout_ms"}


@dataclass(eq=False)
class Case:
    target: str
    kind: str
    config: dict
    scenario: dict
    has_run: bool = False
    failure: str | None = None

    @property
    def is_alone(self):
        return self.scenario.get("alone", False)

    @property
    def is_timed(self):
        waits = any("lease_ms" in step or step.get("fault") in ("outage", "no_route") for step in self.scenario.get("steps", []))
        return waits or self.has_short_limits

    @property
    def has_short_limits(self):
        return not SHORT_LIMITS.isdisjoint(self.scenario.get("config", {}))


def run_cases(cases_by_target):
    for phase, threads in (run_untimed, BUSY_TARGETS_MAX), (run_timed, len(cases_by_target)):
        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(phase, cases_by_target, cases_by_target.values()))


def run_untimed(target, cases):
    if "refused" in cases[0].scenario:
        expect_refusal(target, *cases)
        return
    try:
        target.restart(cases[0].config)
        run_in_order(target, sorted((case for case in cases if not case.is_timed), key=lambda case: not case.is_alone))
        if all(case.is_timed for case in cases):
            Run(target, cases[0].kind).warm_up()
    except Exception as error:
        for case in cases:
            if not case.has_run:
                case.has_run, case.failure = True, target.describe(error)


def expect_refusal(target, case):
    case.has_run = True
    try:
        target.restart(case.config)
    except Exception as error:
        if case.scenario["refused"] not in target.describe(error):
            case.failure = f"the error does not say what is missing: {target.describe(error)}"
    else:
        case.failure = "the target started"


def run_timed(target, cases):
    run_in_order(target, [case for case in cases if not case.has_run and case.is_alone])
    with ThreadPoolExecutor(OVERLAPPING_WITH_SHORT_LIMITS_MAX if cases[0].has_short_limits else OVERLAPPING_MAX) as pool:
        list(pool.map(lambda case: run_case(target, case), [case for case in cases if not case.has_run]))


def run_in_order(target, cases):
    for case in cases:
        run_case(target, case)
        if case.failure:
            # The failure may have left the process unusable.
            target.restart(case.config)


def run_case(target, case):
    try:
        for value in case.scenario.get("each", [None]):
            Run(target, case.kind).execute(substitute(case.scenario["steps"], "EACH", value))
    except Exception as error:
        case.failure = target.describe(error)
    case.has_run = True
