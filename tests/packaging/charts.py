"""Renders infra/helm/dedup with each file of infra/helm/values and with what `dedup init` writes, and says what is wrong."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import kubernetes_validate
import yaml

INFRA = Path(__file__).parents[2] / "infra"
CHART = str(INFRA / "helm/dedup")
VERSIONS = ["1.31", "1.37"]
DEDUP = os.path.abspath(os.environ["DEDUP_BIN"])


def helm(command, values):
    """Helm's answer, and what it says is wrong, with these values."""
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        yaml.safe_dump(values, file)
        file.flush()
        done = subprocess.run(["helm", *command, CHART, "--values", file.name], capture_output=True, text=True)
    is_right = done.returncode == 0 and not re.search("level=(WARN|ERROR)|warning:", done.stderr)
    return done.stdout, None if is_right else done.stdout + done.stderr


def rendered(values):
    text, wrong = helm(["template", "dedup"], values)
    return [resource for resource in yaml.safe_load_all(text) if resource], wrong


def schema_mistakes(resource):
    for version in VERSIONS:
        try:
            kubernetes_validate.validate(resource, version, strict=True)
        except kubernetes_validate.ValidationError as error:
            yield f"Kubernetes {version}: {'.'.join(map(str, error.path))}: {error.message}"


def is_found(selector, labels):
    return selector.items() <= labels.items()


def selector_mistakes(resources):
    """Whoever selects something has to find it."""
    pods = [r["spec"]["template"]["metadata"]["labels"] for r in resources if r["kind"] in ("Deployment", "Job")]
    services = [r["metadata"]["labels"] for r in resources if r["kind"] == "Service"]
    for resource in resources:
        spec = resource.get("spec", {})
        selector = spec.get("selector") or spec.get("podSelector") or {}
        selector = selector.get("matchLabels", selector)
        among = services if resource["kind"] == "ServiceMonitor" else pods
        if selector and not any(is_found(selector, labels) for labels in among):
            yield f"{resource['kind']} {resource['metadata']['name']} selects nothing"


def config_mistakes(text):
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        checked = subprocess.run([DEDUP, "check-config", "--config", file.name], capture_output=True, text=True)
    if checked.returncode != 0:
        yield f"dedup check-config: {checked.stdout}"


def mistakes(resources):
    yield from selector_mistakes(resources)
    maps = {r["metadata"]["name"]: r["data"] for r in resources if r["kind"] == "ConfigMap"}
    yield from config_mistakes(maps["dedup"]["dedup.toml"])
    for resource in resources:
        name = f"{resource['kind']} {resource['metadata']['name']}"
        if resource["kind"] == "PrometheusRule":
            source = INFRA / "prometheus" / f"dedup.{resource['metadata']['name'].removeprefix('dedup-')}.yml"
            if resource["spec"] != yaml.safe_load(source.read_text()):
                yield f"{name} is not what {source.name} says"
        elif resource["kind"] != "ServiceMonitor":
            yield from (f"{name}: {mistake}" for mistake in schema_mistakes(resource))


def cases():
    for path in sorted(INFRA.glob("helm/values/*.yaml")):
        yield path.name, yaml.safe_load(path.read_text())
    with tempfile.TemporaryDirectory() as folder:
        made = subprocess.run([DEDUP, "init", "--region", "eu=pg.eu.example.net"], cwd=folder, stdout=subprocess.DEVNULL)
        made.check_returncode()
        yield "dedup init", {"config": Path(folder, "deployment/eu/eu.toml").read_text()}


found = []
for name, values in cases():
    resources, refused = rendered(values)
    wrong = [text for text in (helm(["lint", "--strict", "--quiet"], values)[1], refused) if text]
    wrong += [] if refused else mistakes(resources)
    found += [f"{name}: {mistake}" for mistake in wrong]
    if not wrong:
        print(f"charts: {name}: {len(resources)} resources, right for Kubernetes {' and '.join(VERSIONS)}")
if not all(rendered(values)[1] for values in ({}, {"config": 'listen = "127.0.0.1:8080"'})):
    found.append("a configuration that no pod can serve is taken")
sys.exit("\n".join(found) or None)
