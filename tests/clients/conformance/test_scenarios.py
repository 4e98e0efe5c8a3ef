"""Runs every scenario of scenarios.json against every target that it does not exclude."""

import json
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from servers import call_ok, stopping
from targets import Target, mostly_waits

DATA = json.loads(Path(__file__).with_name("scenarios.json").read_text(encoding="utf-8"))
CASES = {
    f"{target}:{name}": (target, kind, DATA["config"] | scenario.get("config", {}), scenario)
    for kind, targets in DATA["targets"].items()
    for name, scenario in DATA[kind].items()
    for target in targets
    if not any(target in DATA["exclusions"][exclusion]["targets"] for exclusion in scenario.get("except", []))
}


def run_order(config, scenario):
    """Groups equal settings, and starts long waits early, so that they overlap the other scenarios."""
    return json.dumps(config, sort_keys=True), not scenario.get("alone"), not mostly_waits(scenario)


@pytest.fixture(scope="module")
def results(request, service, tmp_path_factory):
    """Starts the selected cases. Targets run in parallel, because they spend most of their time waiting for leases."""
    for name, policy in DATA["topics"].items():
        call_ok(service, "PUT", f"/v1/topics/{name}", policy)
    selected = [item.callspec.params["case"] for item in request.session.items if item.originalname == "test_scenario"]
    selected.sort(key=lambda case: run_order(*CASES[case][2:]))
    logs = tmp_path_factory.mktemp("targets")
    targets, outcomes = {}, {}
    with ExitStack() as stack:
        stack.callback(stopping.clear)
        for case in selected:
            name, *arguments = CASES[case]
            if name not in targets:
                targets[name] = stack.enter_context(closing(Target(name, service, logs / f"{name}.log")))
            outcomes[case] = targets[name].submit(*arguments)
        yield outcomes
        for target in targets.values():
            target.cancel()
        stopping.set()


@pytest.mark.parametrize("case", CASES)
def test_scenario(results, case):
    if failure := results[case]():
        pytest.fail(failure, pytrace=False)


def test_every_scenario_runs_and_every_exclusion_has_a_reason():
    scenarios = [*DATA["handler"].values(), *DATA["http"].values()]
    running = [scenario for *_, scenario in CASES.values()]
    for scenario in scenarios:
        assert scenario in running
        assert scenario.keys() <= {"about", "alone", "config", "each", "except", "steps"}
    assert {name for scenario in scenarios for name in scenario.get("except", [])} == DATA["exclusions"].keys()
    for exclusion in DATA["exclusions"].values():
        assert exclusion["reason"]
        assert set(exclusion["targets"]) <= {target for target, *_ in CASES.values()}
