"""Follows the documentation: installs a release, then upgrades it to TLS and service accounts."""

import json
import ssl

import pytest
import yaml
from testkit import Process, free_port, run

from certificates import Authority
from pods import request
from postgres import TlsPostgres
from release import Release
from repository import DEDUP, code_blocks

RECIPE = ("access.md", "Kubernetes service accounts")
SERVER_NAME = "dedup.live.svc"
TOPIC = {"window_ms": 3_600_000}
EXTRA_CONFIG = """
[[callers]]
name = "billing"
certificate = "billing.internal"
role = "use"
"""


class Deployment(Release):
    """One region from `dedup init`, on a real Postgres."""

    def __init__(self, cluster, postgres):
        super().__init__(cluster, "live")
        self.postgres, self.directory = postgres, self.namespace.directory
        self.authority = Authority(self.directory / "listener-ca")
        self.callers = Authority(self.directory / "callers-ca")
        self.is_secure = False
        listeners = "--plain-http", "--admin-listen=0.0.0.0:9090"
        run(DEDUP, "init", f"--region=eu=127.0.0.1:{postgres.port}", *listeners, cwd=self.directory)
        run(*postgres.psql("postgres"), f"--file={self.directory}/deployment/eu/bootstrap.sql")
        self.admin = (self.directory / "deployment/ops.token").read_text().strip()
        self.values = {"replicas": 1, "monitoring": {"operator": True}}

    def call(self, method, path, body, token=None, certificate=None):
        context = ssl.create_default_context(cafile=self.authority.certificate)
        if certificate:
            context.load_cert_chain(*certificate)
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        tls = (context, SERVER_NAME) if self.is_secure else None
        status, text = request(
            self.serve.port("http"), method, path, tls, headers, json.dumps(body)
        )
        return status, json.loads(text)

    def check(self, topic, key, **credentials):
        """Returns the verdict, or the problem's code."""
        _, body = self.call("POST", f"/v1/topics/{topic}/checks", {"key": key}, **credentials)
        return body.get("verdict") or body["code"]

    def store(self, kind, name, files):
        options = [f"--from-file={key}={path}" for key, path in files.items()]
        self.namespace.kubectl("create", *kind.split(), name, *options)

    def store_certificate(self, name, authority, subject):
        certificate, key = authority.issue(subject)
        files = {"tls.crt": certificate, "tls.key": key, "ca.crt": authority.certificate}
        self.store("secret generic", name, files)

    def install(self):
        [script] = code_blocks("containers.md", "Install on Kubernetes with Helm", "bash")
        self.migrate(f"{script.rstrip()} --set replicas=1")
        self.roll_out()
        for topic in ["payments", "orders"]:
            status, body = self.call("PUT", f"/v1/topics/{topic}", TOPIC, self.admin)
            assert status == 200, body
        assert self.check("orders", "eu:before", token=self.admin) == "first"

    def upgrade(self):
        self.migrate(self.upgrade_script(self.values, "--reuse-values"))
        self.roll_out()

    def secure(self):
        """Applies the documented values for TLS, Postgres certificates and service accounts."""
        postgres = "Use a private CA or client certificates for Postgres"
        for section in ["Enable TLS", postgres]:
            self.values |= yaml.safe_load(*code_blocks("containers.md", section, "yaml"))
        self.store_certificate("dedup-tls", self.authority, SERVER_NAME)
        self.store("configmap", "dedup-callers", {"ca.crt": self.callers.certificate})
        self.store("configmap", "postgres-roots", {"ca.crt": self.postgres.authority.certificate})
        for login in ["svc", "jan", "owner"]:
            self.store_certificate(f"postgres-{login}", self.postgres.authority, f"dedup_{login}")
        self.postgres.require_client_certificates()
        self.namespace.shell(code_blocks(*RECIPE, "bash")[0]).run()

        [keywords] = code_blocks("containers.md", postgres, "text")
        address = f"host=db.test hostaddr=127.0.0.1 {keywords.strip()}"
        config = (self.directory / "deployment/eu/eu.toml").read_text()
        config = config.replace("host=127.0.0.1", address)
        self.values |= {
            "config": "\n".join([config, *code_blocks(*RECIPE, "toml"), EXTRA_CONFIG]),
            "jwks": {"configMap": "dedup-jwks"},
            "extraEnv": [{"name": "OTEL_RESOURCE_ATTRIBUTES", "value": "team=platform"}],
        }
        self.upgrade()
        self.is_secure = True


@pytest.fixture(scope="module")
def dedup(cluster):
    with TlsPostgres() as postgres, Deployment(cluster, postgres) as deployment:
        deployment.install()
        deployment.secure()
        yield deployment


@pytest.fixture(scope="module")
def shop(cluster):
    namespace = cluster.create_namespace("shop")
    for account in ["payments", "catalog"]:
        namespace.create("serviceaccounts", account)
    return namespace


@pytest.fixture(scope="module")
def token(shop):
    return shop.shell(code_blocks(*RECIPE, "bash")[1]).run().strip()


def test_keys_survive_the_upgrade_to_tls(dedup):
    assert dedup.check("orders", "eu:before", token=dedup.admin) == "duplicate"
    assert dedup.serve.container["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"


def test_callers_can_use_a_client_certificate(dedup):
    certificate = dedup.callers.issue("billing.internal")
    assert dedup.check("orders", "eu:certificate", certificate=certificate) == "first"
    assert dedup.check("orders", "eu:certificate") == "unauthenticated"


def test_prometheus_scrapes_with_the_settings_of_the_service_monitor(dedup):
    [endpoint] = dedup.namespace.get("servicemonitor/dedup")["spec"]["endpoints"]
    source = endpoint["tlsConfig"]["ca"]["secret"]
    roots = dedup.directory / "scrape-ca.crt"
    roots.write_text(dedup.serve.secret(source["name"])[source["key"]])
    job = {
        "job_name": "dedup",
        # The interval also limits the time of a scrape, and a busy machine needs more than 1 s.
        "scrape_interval": "10s",
        "scheme": endpoint["scheme"],
        "tls_config": {"ca_file": str(roots), "server_name": endpoint["tlsConfig"]["serverName"]},
        "static_configs": [{"targets": [f"127.0.0.1:{dedup.serve.port(endpoint['port'])}"]}],
    }
    config, port = dedup.directory / "prometheus.yml", free_port()
    config.write_text(yaml.safe_dump({"scrape_configs": [job]}))
    command = ["prometheus", f"--config.file={config}", f"--web.listen-address=127.0.0.1:{port}"]
    command += [f"--storage.tsdb.path={dedup.directory}/prometheus", "--log.level=debug"]

    def query(expression):
        status, text = request(port, "GET", f"/api/v1/query?query={expression}")
        return status == 200 and json.loads(text)["data"]["result"]

    with Process(command, dedup.directory / "prometheus.log") as prometheus:
        [up] = prometheus.wait_until_ready(lambda: query("up"))
        assert up["value"][1] == "1", prometheus.output()
        [target] = prometheus.wait_until_ready(lambda: query("target_info"))
        assert target["metric"]["team"] == "platform"


def test_a_service_account_gets_exactly_its_role_and_topics(dedup, token):
    assert dedup.check("payments", "eu:account", token=token) == "first"
    assert dedup.check("orders", "eu:account", token=token) == "topic-not-permitted"
    operate = ("POST", "/v1/topics/payments/records/forget", {"key": "eu:a", "reason": "test"})
    admin = ("PUT", "/v1/topics/payments", TOPIC)
    for call in [operate, admin]:
        status, body = dedup.call(*call, token)
        assert (status, body["code"]) == (403, "role-not-permitted")
        assert dedup.call(*call, dedup.admin)[0] == 200


def test_other_service_accounts_and_audiences_are_rejected(dedup, shop):
    dedup.namespace.create("serviceaccounts", "payments")
    for token in [
        shop.kubectl("create", "token", "catalog", "--audience=dedup"),
        dedup.namespace.kubectl("create", "token", "payments", "--audience=dedup"),
        shop.kubectl("create", "token", "payments"),
    ]:
        assert dedup.check("payments", "eu:other", token=token.strip()) == "unauthenticated"


def test_the_callers_pod_in_the_recipe_is_valid(cluster):
    spec = yaml.safe_load(*code_blocks(*RECIPE, "yaml"))
    cluster.admin.create("serviceaccounts", spec["serviceAccountName"])
    cluster.admin.create("pods", "a", spec=spec)


def test_the_documented_upgrade_stops_migrates_and_starts_the_release(dedup):
    stop, migrate, start = code_blocks("containers.md", "Upgrade with Helm", "bash")
    dedup.namespace.shell(stop).run()
    pods = dedup.namespace.read("pods?labelSelector=app.kubernetes.io/component!=migrate")
    assert pods["items"] == []
    for process in dedup.running.values():
        assert process.stop() == 0, process.output()
    dedup.running.clear()

    pod = dedup.migrate(migrate)
    assert pod.container["image"].startswith("registry.example.net/dedup:")
    dedup.migrate(start)
    dedup.roll_out()
    assert dedup.check("orders", "eu:before", token=dedup.admin) == "duplicate"


def test_public_roots_still_count_beside_private_ones(dedup, shop):
    """Fetches the keys from a URL, and admits a whole namespace."""
    dedup.cluster.admin.kubectl(
        *("create", "clusterrolebinding", "public-keys", "--group=system:unauthenticated"),
        "--clusterrole=system:service-account-issuer-discovery",
    )
    url = f"{dedup.cluster.url}/openid/v1/jwks"
    dedup.values["config"] = dedup.values["config"].replace("/etc/dedup/jwks/jwks.json", url)
    dedup.values["config"] += (
        '[[callers]]\nname = "shop"\nrole = "use"\ntopics = ["orders"]\n'
        'claims = { "kubernetes.io.namespace" = "shop" }\n'
    )
    dedup.upgrade()
    token = shop.kubectl("create", "token", "catalog", "--audience=dedup").strip()
    assert dedup.check("orders", "eu:namespace", token=token) == "first"
    assert dedup.check("payments", "eu:namespace", token=token) == "topic-not-permitted"
