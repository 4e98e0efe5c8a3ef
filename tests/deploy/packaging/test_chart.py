"""Renders the Helm chart and checks the result. The kubernetes suite installs and runs it."""

import json
import re
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

import kubernetes_validate
import pytest
import yaml

from repository import CHART, DEDUP, EXAMPLES, ROOT, example

KUBERNETES_VERSIONS = ["1.31", "1.37"]
TLS = '[tls]\ncertificate = "/etc/dedup/tls/tls.crt"\nkey = "/etc/dedup/tls/tls.key"\n'
DEFAULT_PORTS = {53, 4318, 5432, 6379}


@cache
def run_once(*command, stdin):
    return subprocess.run(command, input=stdin, capture_output=True, text=True)


def helm(*arguments, values, chart=CHART):
    return run_once("helm", *arguments, chart, "--values", "-", stdin=yaml.safe_dump(values))


def render(values, *options):
    """Returns the resources by kind and name."""
    result = helm("template", *options, "dedup", values=values)
    assert result.returncode == 0, result.stderr
    assert not re.search("level=(WARN|ERROR)|warning:", result.stderr)
    resources = yaml.load_all(result.stdout, yaml.CSafeLoader)
    return {(r["kind"], r["metadata"]["name"]): r for r in resources if r}


def error(values, *options):
    result = helm("template", *options, "dedup", values=values)
    assert result.returncode != 0, "the chart accepted these values"
    return result.stderr


def notes(values):
    """Renders NOTES.txt as a resource, because Helm 3 contacts a cluster even for a dry run."""
    with tempfile.TemporaryDirectory() as directory:
        chart = shutil.copytree(CHART, Path(directory, "dedup"))
        template = 'notes: {{ include "dedup/templates/NOTES.txt" . | quote }}'
        (chart / "templates/notes.yaml").write_text(template)
        only_notes = "--show-only=templates/notes.yaml"
        result = helm("template", only_notes, "dedup", values=values, chart=chart)
    assert result.returncode == 0, result.stderr
    return yaml.safe_load(result.stdout)["notes"]


def minimal(extra_config="", **values):
    return {"config": example("one")["config"] + extra_config, **values}


def pods(resources):
    """Returns the pod specs by component."""
    templates = [
        r["spec"]["template"] for r in resources.values() if "template" in r.get("spec", {})
    ]
    return {t["metadata"]["labels"]["app.kubernetes.io/component"]: t["spec"] for t in templates}


def environment(pod):
    variables = pod["containers"][0]["env"]
    by_name = {variable["name"]: variable.get("value") for variable in variables}
    assert len(by_name) == len(variables), "server-side apply rejects duplicate names"
    return by_name


def egress_ports(policy):
    return {port["port"] for rule in policy["spec"]["egress"] for port in rule["ports"]}


@cache
def assert_matches_schemas(resource):
    """Takes JSON. Validation is slow, and most resources are the same for all values."""
    for version in KUBERNETES_VERSIONS:
        kubernetes_validate.validate(json.loads(resource), version, strict=True)


def assert_valid(values, directory):
    linted = helm("lint", "--strict", "--quiet", values=values)
    assert linted.returncode == 0, linted.stdout
    resources = render(values)
    templates = [
        r["spec"]["template"] for r in resources.values() if "template" in r.get("spec", {})
    ]
    services = [r for r in resources.values() if r["kind"] == "Service"]
    for (kind, name), resource in resources.items():
        spec = resource.get("spec", {})
        selector = spec.get("selector") or spec.get("podSelector") or {}
        labels = selector.get("matchLabels", selector).items()
        candidates = services if kind == "ServiceMonitor" else templates
        assert any(labels <= c["metadata"]["labels"].items() for c in candidates), (kind, name)
        if kind == "PrometheusRule":
            source = ROOT / f"infra/prometheus/dedup.{name.removeprefix('dedup-')}.yml"
            assert spec == yaml.safe_load(source.read_text())
        elif kind != "ServiceMonitor":
            assert_matches_schemas(json.dumps(resource))
    config = directory / "dedup.toml"
    config.write_text(resources["ConfigMap", "dedup"]["data"]["dedup.toml"])
    subprocess.run([DEDUP, "check-config", "--config", config], check=True)


@pytest.mark.parametrize("name", EXAMPLES)
def test_examples_are_valid(name, tmp_path):
    assert_valid(example(name), tmp_path)
    assert "WARNING" not in notes(example(name))


def test_the_output_of_dedup_init_is_valid(tmp_path):
    options = "--region=eu=pg.eu.example.net", "--plain-http", "--admin-listen=0.0.0.0:9090"
    subprocess.run([DEDUP, "init", *options], cwd=tmp_path, check=True)
    assert_valid({"config": (tmp_path / "deployment/eu/eu.toml").read_text()}, tmp_path)


@pytest.mark.parametrize("name", EXAMPLES)
def test_examples_need_a_token_of_your_own(name):
    assert "dedup token new" in error(example(name, token=None))


def test_the_guessable_token_causes_a_warning():
    assert "WARNING" in notes(example("one", token="local"))


@pytest.mark.parametrize("values", [{}, {"config": 'listen = "127.0.0.1:8080"'}])
def test_a_configuration_that_cannot_serve_is_rejected(values):
    assert "config" in error(values)


def test_optional_values_may_be_missing():
    """`helm upgrade --reuse-values` does not add a newer chart's defaults."""
    optional = ["tls", "jwks", "postgresCertificates", "serviceAccount", "sidecars", "runbookUrl"]
    optional += ["extraEnv", "extraVolumes", "extraVolumeMounts"]
    assert render(minimal(**dict.fromkeys(optional))) == render(minimal())
    assert notes(minimal(**dict.fromkeys(optional))) == notes(minimal())


@pytest.mark.parametrize(
    ("config", "ports"),
    [
        ('[jwt]\njwks = "https://login.example.net/keys"', {443}),
        ("[jwt]\n  jwks='https://login.example.net:8443/a:1' # comment", {8443}),
        ('jwt = { issuer = "https://a:1", jwks = "https://[2001:db8::1]/keys" }', {443}),
        ('[jwt]\nissuer = "https://a.example.net"\njwks = "/etc/dedup/jwks/jwks.json"', set()),
        ('# jwks = "https://login.example.net/keys"', set()),
        ('[jwt]\njwks = "http://127.0.0.1:8001/keys"', set()),
        ('[telemetry]\notlp_endpoint = "http://collector"', {80}),
    ],
)
def test_egress_allows_the_configured_urls(config, ports):
    assert egress_ports(render(minimal(config))["NetworkPolicy", "dedup"]) == DEFAULT_PORTS | ports


def test_egress_allows_a_collector_from_the_environment():
    variable = {"name": "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "value": "https://otlp.example.net/t"}
    resources = render(minimal(extraEnv=[variable]))
    assert egress_ports(resources["NetworkPolicy", "dedup"]) == DEFAULT_PORTS | {443}


def test_the_migration_of_an_upgrade_gets_the_new_egress_rules():
    resources = render(example("cloud-sql"))
    hook, job = resources["NetworkPolicy", "dedup-migrate"], resources["Job", "dedup-migrate"]
    assert hook["spec"]["egress"] == resources["NetworkPolicy", "dedup"]["spec"]["egress"]
    assert {443, 988, 3307} <= egress_ports(hook)
    assert hook["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"
    weights = [int(r["metadata"]["annotations"].get("helm.sh/hook-weight", 0)) for r in (hook, job)]
    assert weights[0] < weights[1]
    disabled = render(minimal(networkPolicy={"enabled": False}))
    assert not [name for kind, name in disabled if kind == "NetworkPolicy"]


def test_private_roots_add_to_the_public_ones_unless_overridden():
    values = minimal(rootCertificates={"secret": "roots"})
    for pod in pods(render(values)).values():
        assert environment(pod)["SSL_CERT_DIR"] == "/etc/ssl/certs"
    values["extraEnv"] = [{"name": "SSL_CERT_DIR", "value": "/etc/dedup/roots"}]
    for pod in pods(render(values)).values():
        assert environment(pod)["SSL_CERT_DIR"] == "/etc/dedup/roots"


@pytest.mark.parametrize(
    ("config", "values", "api", "admin"),
    [
        ("", {}, "http", "http"),
        ("# [tls]\n", {}, "http", "http"),
        ("", {"tls": {"secret": "a"}}, "https", "https"),
        (TLS + "# admin = false\n", {"tls": {"secret": "a"}}, "https", "https"),
        (TLS + "admin = false\n", {"tls": {"secret": "a"}}, "https", "http"),
        (
            TLS,
            {"extraVolumeMounts": [{"name": "a", "mountPath": "/etc/dedup/tls"}]},
            "https",
            "https",
        ),
    ],
)
def test_probes_and_scrapes_follow_the_admin_listener(config, values, api, admin):
    values = minimal(config, monitoring={"operator": True}, **values)
    resources = render(values)
    container = pods(resources)["serve"]["containers"][0]
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"]:
        assert container[probe]["httpGet"].get("scheme", "HTTP") == admin.upper()
    [endpoint] = resources["ServiceMonitor", "dedup"]["spec"]["endpoints"]
    assert endpoint.get("scheme", "http") == admin
    assert f"available at {api}://" in notes(values)


def test_the_scrape_can_use_other_tls_settings():
    monitoring = {"operator": True, "tlsConfig": {"serverName": "dedup.example.net"}}
    resources = render(minimal(tls={"secret": "a"}, monitoring=monitoring))
    [endpoint] = resources["ServiceMonitor", "dedup"]["spec"]["endpoints"]
    assert endpoint["tlsConfig"] == monitoring["tlsConfig"]


def test_tls_without_a_certificate_is_rejected():
    assert "tls.secret" in error(minimal(TLS))
    assert "tls.secret" in error(minimal(tls={"clientCA": {"configMap": "callers"}}))


def test_a_file_outside_every_volume_causes_a_warning():
    config = '[jwt]\njwks = "/etc/dedup/jwks/jwks.json"'
    assert re.search("WARNING.*/etc/dedup/jwks/jwks.json", notes(minimal(config)))
    assert "WARNING" not in notes(minimal(config, jwks={"configMap": "keys"}))


def test_each_component_gets_only_its_own_private_keys():
    certificates = {"serve": "svc", "janitor": "jan", "owner": "own"}
    resources = render(minimal(tls={"secret": "listener"}, postgresCertificates=certificates))
    secrets = {
        component: {
            volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume
        }
        for component, pod in pods(resources).items()
    }
    assert secrets == {"serve": {"listener", "svc"}, "janitor": {"jan"}, "migrate": {"own"}}


def test_extras_reach_every_component():
    values = example("cloud-sql") | {
        "extraEnv": [{"name": "OTEL_SERVICE_NAME", "value": "dedup-staging"}],
        "extraVolumes": [{"name": "sockets", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "sockets", "mountPath": "/sockets"}],
    }
    values["sidecars"][0]["securityContext"] = {"readOnlyRootFilesystem": False}
    components = pods(render(values))
    assert components.keys() == {"serve", "janitor", "migrate"}
    for pod in components.values():
        assert pod["serviceAccountName"] == "dedup"
        assert environment(pod)["OTEL_SERVICE_NAME"] == "dedup-staging"
        assert values["extraVolumes"][0] in pod["volumes"]
        # A sidecar among `containers` would keep the migration job from completing.
        [container], [sidecar] = pod["containers"], pod["initContainers"]
        assert values["extraVolumeMounts"][0] in container["volumeMounts"]
        assert sidecar["restartPolicy"] == "Always"
        assert sidecar["securityContext"]["readOnlyRootFilesystem"] is False
        assert sidecar["securityContext"]["capabilities"] == {"drop": ["ALL"]}


def test_sidecars_need_a_kubernetes_that_supports_them():
    assert "1.29" in error(example("cloud-sql"), "--kube-version=1.28.9")
    render(example("cloud-sql"), "--kube-version=1.29.0-gke.1")
    render(minimal(), "--kube-version=1.27.0")


@pytest.mark.parametrize("tag", [20261225, 1.10])
def test_an_unquoted_image_tag_is_rejected(tag):
    assert "image.tag" in error(minimal(image={"tag": tag}))


def test_a_numeric_image_tag_works_if_quoted_or_set_on_the_command_line():
    quoted = render(minimal(image={"tag": "20261225"}))
    assert {pod["containers"][0]["image"] for pod in pods(quoted).values()} == {"dedup:20261225"}
    assert render(minimal(), "--set=image.tag=20261225") == quoted


def test_runbook_links_use_the_given_url():
    url = "https://wiki.example.net/runbook?team=a&page=dedup"
    resources = render(minimal(runbookUrl=url, monitoring={"operator": True}))
    alerts_file = resources["ConfigMap", "dedup-rules"]["data"]["dedup.alerts.yml"]
    for alerts in [
        yaml.safe_load(alerts_file),
        resources["PrometheusRule", "dedup-alerts"]["spec"],
    ]:
        rules = [rule for group in alerts["groups"] for rule in group["rules"] if "alert" in rule]
        assert rules
        for rule in rules:
            assert rule["annotations"]["runbook_url"] == f"{url}#{rule['alert'].lower()}"
    dashboards = [r["data"] for (_, name), r in resources.items() if "-dashboard-" in name]
    assert dashboards
    for [text] in map(dict.values, dashboards):
        assert url in [link.get("url") for link in json.loads(text)["links"]]
        assert "runbook.md" not in text
    assert "runbookUrl" in error(minimal(runbookUrl='wiki/"runbook"'))


@pytest.mark.parametrize("provider", ["keycloak", "entra-id"])
def test_identity_provider_recipes_are_valid_and_reach_their_keys(provider, tmp_path):
    recipe = (ROOT / f"infra/identity-providers/{provider}.toml").read_text()
    assert_valid(minimal(recipe), tmp_path)
    assert 443 in egress_ports(render(minimal(recipe))["NetworkPolicy", "dedup"])
