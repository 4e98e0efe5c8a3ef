"""Runs every scenario of scenarios.json against every target that it does not exclude."""

import json
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from schedule import Case, run_cases
from targets import Target

DATA = json.loads(Path(__file__).with_name("scenarios.json").read_text(encoding="utf-8"))
CASES = {
    f"{target}:{name}": Case(target, kind, DATA["config"] | scenario.get("config", {}), scenario)
    for kind, targets in DATA["targets"].items()
    for name, scenario in DATA[kind].items()
    for target in targets
    if not any(target in DATA["exclusions"][exclusion]["targets"] for exclusion in scenario.get("except", []))
}


@pytest.fixture(scope="module")
def run_config(request, service, tmp_path_factory):
    """Returns a function that runs all selected cases with one configuration."""
    for name, policy in DATA["topics"].items():
        service.api.call("PUT", f"/v1/topics/{name}", policy)
    selected = [item.callspec.params["case"] for item in request.session.items if item.originalname == "test_scenario"]
    logs = tmp_path_factory.mktemp("targets")

    def run(config):
        cases_by_target = {}
        for case in selected:
            if case.config == config and not case.has_run:
                cases_by_target.setdefault(targets[case.target], []).append(case)
        run_cases(cases_by_target)

    with ExitStack() as stack:
        names = {case.target for case in selected}
        targets = {name: stack.enter_context(closing(Target(name, service, logs / f"{name}.log"))) for name in names}
        yield run


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_scenario(run_config, case):
    if not case.has_run:
        run_config(case.config)
    assert case.has_run
    if case.failure:
        pytest.fail(case.failure, pytrace=False)


def test_every_scenario_runs_and_every_exclusion_has_a_reason():
    scenarios = [*DATA["handler"].values(), *DATA["http"].values()]
    running = [case.scenario for case in CASES.values()]
    for scenario in scenarios:
        assert scenario in running
        assert scenario.keys() <= {"about", "alone", "config", "each", "except", "steps"}
    assert {name for scenario in scenarios for name in scenario.get("except", [])} == DATA["exclusions"].keys()
    for exclusion in DATA["exclusions"].values():
        assert exclusion["reason"]
        assert set(exclusion["targets"]) <= {case.target for case in CASES.values()}
