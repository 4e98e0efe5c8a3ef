"""The manual's commands, as printed, on the shipped units under a real systemd."""

import secrets
import shutil
import ssl
import uuid
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from testkit import Instance, free_port, wait_until

from certificates import Authority
from machine import Machine
from postgres import TlsPostgres
from repository import ROOT, code_blocks

UNITS = "dedup@eu dedup-janitor@eu"
LOGINS = "dedup_svc", "dedup_jan"
SECRET_FILES = "Let the units read secret files"
# Prints the password that the test last gave to the login, which is the last argument.
MOCK_AWS = '#!/bin/sh\nfor login; do :; done\ncat "/root/$login"\n'


@dataclass
class Region:
    machine: Machine
    postgres: TlsPostgres
    api: Instance
    admin: Instance

    def set_password(self, login: str, file: str) -> None:
        password = secrets.token_hex(16)
        self.machine.write(file, password + "\n", 0o600)
        self.postgres.execute("postgres", f"ALTER ROLE {login} PASSWORD '{password}'")

    def wait_for_new_sessions(self) -> None:
        """Ends the sessions of both units, and waits until each has logged in again."""
        now = self.postgres.execute("postgres", "SELECT now()")
        sessions = "FROM pg_stat_activity WHERE usename IN ('dedup_svc', 'dedup_jan')"
        self.postgres.execute("postgres", f"SELECT pg_terminate_backend(pid) {sessions}")
        logins = f"SELECT count(DISTINCT usename) {sessions} AND backend_start > '{now}'"
        wait_until(lambda: self.postgres.execute("postgres", logins) == "2", 60, "both logins")

    def accepts_a_key(self) -> bool:
        url = f"--url http://127.0.0.1:{self.api.port}"
        key = f"eu:{uuid.uuid4()}"
        return key == self.machine.sh(f"""
            export DEDUP_TOKEN=$(cat deployment/ops.token)
            dedup topics apply {url} deployment/topics.toml >/dev/null
            echo {key} | dedup filter {url} --topic orders""")

    def pids(self) -> list[str]:
        return self.machine.sh(f"systemctl show --value -p MainPID {UNITS}").split()

    def can_read(self, unit: str, path: str) -> bool:
        """Tries the file with the user and groups of the unit's process."""
        return "yes" in self.machine.sh(f"""
            pid=$(systemctl show --value -p MainPID {unit})
            set -- $(ps -o uid=,gid=,supgid= -p $pid)
            setpriv --reuid $1 --regid $2 --groups $3 sh -c 'test ! -r {path} || echo yes'""")


def run_init(region: Region, options: str) -> str:
    """Runs `dedup init` and its first step, which needs psql. Returns the printed steps."""
    machine, postgres = region.machine, region.postgres
    server = f"postgres://postgres@127.0.0.1:{postgres.port}/postgres?sslrootcert=/etc/dedup/ca.pem"
    steps = machine.sh(f"""
        dedup init --region 'eu={server}' --admin-listen 127.0.0.1:{region.admin.port} {options}
        sed -i 's/0.0.0.0:8080/127.0.0.1:{region.api.port}/' deployment/eu/eu.toml""")
    bootstrap = machine.root / "root/deployment/eu/bootstrap.sql"
    postgres.execute("postgres", f"\\include {bootstrap}")
    return steps


@pytest.fixture
def empty_region() -> Iterator[Region]:
    with TlsPostgres() as postgres, Machine() as machine:
        machine.write("/etc/dedup/ca.pem", postgres.authority.certificate.read_text())
        yield Region(machine, postgres, Instance(free_port()), Instance(free_port()))
        print(machine.sh("journalctl --no-pager --lines 40 --unit 'dedup*'"))


@pytest.fixture
def region(empty_region: Region) -> Region:
    """The result of the steps that `dedup init --plain-http` prints, before the units start."""
    run_init(empty_region, "--plain-http")
    empty_region.machine.sh("""
        cd deployment/eu
        (set -a; . ./owner.env; dedup migrate --config eu.toml --owner dedup_owner)
        install -D -m 644 eu.toml /etc/dedup/eu.toml
        install -m 600 eu.env eu.janitor.env /etc/dedup""")
    return empty_region


def issue_server_certificate(region: Region, authority: Authority) -> bytes:
    """Leaves tls.key in /root, installs the certificate, and returns it as DER."""
    certificate, key = authority.issue("dedup.test")
    shutil.copy(key, region.machine.root / "root/tls.key")
    region.machine.write("/etc/dedup/tls/tls.crt", certificate.read_text())
    return ssl.PEM_cert_to_DER_cert(certificate.read_text())


def wait_for_certificate(region: Region, certificate: bytes) -> None:
    def is_served() -> bool:
        served = ssl.get_server_certificate(("127.0.0.1", region.api.port), timeout=10)
        return ssl.PEM_cert_to_DER_cert(served) == certificate

    wait_until(is_served, 60, "the certificate", ignore=(OSError,))


def enable_tls(region: Region) -> None:
    [table] = code_blocks("access.md", "TLS", "toml")
    region.machine.sh("cat >>/etc/dedup/eu.toml", stdin=table)


def test_the_steps_of_dedup_init_serve_the_api_over_tls(empty_region: Region) -> None:
    region, machine = empty_region, empty_region.machine
    authority = Authority(machine.directory / "ca")
    for file in authority.issue("localhost"):
        shutil.copy(file, machine.root / "root")
    shutil.copy(authority.certificate, machine.root / "root/ca.crt")
    steps = run_init(region, "--certificate tls.crt --key tls.key").splitlines()
    _psql, *install, create_topics = [line for line in steps if line.startswith(" ")]

    machine.sh("\n".join(install))
    wait_until(region.admin.is_ready, 60, "the instance")
    address = f"localhost:{region.api.port}"
    accepted = machine.sh(f"""
        export SSL_CERT_FILE=/root/ca.crt DEDUP_TOKEN=$(cat deployment/ops.token)
        {create_topics.replace("HOST:8080", address)} >/dev/null
        echo eu:a | dedup filter --url https://{address} --topic orders""")
    assert accepted == "eu:a"
    assert region.can_read("dedup@eu", "/etc/dedup/tls/tls.key")
    assert not region.can_read("dedup-janitor@eu", "/etc/dedup/tls/tls.key")


# Seen to fail without SupplementaryGroups, without chgrp, and without the timer.
def test_iam_tokens_are_refreshed_while_the_units_run(region: Region) -> None:
    machine = region.machine
    machine.write("/usr/local/bin/aws", MOCK_AWS, 0o755)
    for login in LOGINS:
        region.set_password(login, f"/root/{login}")
    machine.sh(code_blocks("deploy.md", SECRET_FILES, "bash")[0])
    [commands] = code_blocks("managed-postgres.md", "IAM tokens", "bash")
    for sample in (ROOT / "infra/iam-tokens").iterdir():
        text = sample.read_text()
        [path] = [line[2:] for line in text.splitlines() if line.startswith("# /")]
        machine.write(path, text.replace("OnCalendar=*:0/5", "OnCalendar=*:*:0/4\nAccuracySec=1s"))
    machine.sh(commands)
    region.wait_for_new_sessions()
    assert machine.sh(f"systemctl show --value -p NRestarts {UNITS}").split() == ["0", "0"]
    assert region.can_read("dedup@eu", "/run/dedup/eu.token")
    assert not region.can_read("dedup@eu", "/run/dedup/eu.janitor.token")
    assert not region.can_read("dedup-janitor@eu", "/run/dedup/eu.token")
    pids = region.pids()

    # A failed refresh keeps the token, and does not end the timer.
    machine.sh("rm /root/dedup_svc")
    wait_until(lambda: machine.sh("systemctl is-failed dedup-tokens"), 60, ignore=(RuntimeError,))
    assert machine.sh("cat /run/dedup/eu.token")

    for login in LOGINS:
        region.set_password(login, f"/root/{login}")
    region.wait_for_new_sessions()
    assert region.pids() == pids

    # A reboot empties /run.
    machine.sh(f"systemctl stop {UNITS} dedup-tokens.timer dedup-tokens; rm -r /run/dedup")
    machine.sh(f"systemctl start {UNITS}; systemctl is-active dedup-tokens.timer")
    region.wait_for_new_sessions()


def test_password_files_and_the_tls_key_are_replaced_without_a_restart(region: Region) -> None:
    machine, authority = region.machine, Authority(region.machine.directory / "ca")
    create_groups, install_files = code_blocks("deploy.md", SECRET_FILES, "bash")

    def replace_secrets() -> bytes:
        region.set_password("dedup_svc", "/root/eu.password")
        region.set_password("dedup_jan", "/root/eu.janitor.password")
        certificate = issue_server_certificate(region, authority)
        machine.sh(install_files)
        return certificate

    machine.sh(create_groups)
    certificate = replace_secrets()
    machine.sh("""
        cd /etc/dedup
        echo DEDUP_HOME_EU_PASSWORD_FILE=$PWD/eu.password >>eu.env
        echo DEDUP_JANITOR_PASSWORD_FILE=$PWD/eu.janitor.password >>eu.janitor.env""")
    enable_tls(region)
    machine.sh(f"systemctl start {UNITS}")
    wait_for_certificate(region, certificate)
    region.wait_for_new_sessions()
    pids = region.pids()

    wait_for_certificate(region, replace_secrets())
    region.wait_for_new_sessions()
    assert region.pids() == pids


def test_load_credential_passes_the_tls_key(region: Region) -> None:
    machine = region.machine
    certificate = issue_server_certificate(region, Authority(machine.directory / "ca"))
    machine.sh("install -m 600 tls.key /etc/dedup/tls")
    enable_tls(region)
    [drop_in] = code_blocks("access.md", "TLS", "ini")
    machine.write("/etc/systemd/system/dedup@eu.service.d/override.conf", drop_in)
    machine.sh(f"systemctl daemon-reload; systemctl start {UNITS}")
    wait_for_certificate(region, certificate)
    region.wait_for_new_sessions()


def test_each_unit_has_its_own_postgres_client_key(region: Region) -> None:
    machine = region.machine
    machine.sh(code_blocks("deploy.md", SECRET_FILES, "bash")[0])
    for login, unit in zip(LOGINS, ("dedup", "dedup-janitor"), strict=True):
        certificate, key = region.postgres.authority.issue(login)
        machine.write(f"/etc/dedup/{login}.crt", certificate.read_text())
        machine.sh(f"install -m 640 -g {unit}-secrets /dev/null /etc/dedup/{login}.key")
        machine.sh(f"cat >/etc/dedup/{login}.key", stdin=key.read_text())

    def connection(login: str) -> str:
        return (
            f"host=127.0.0.1 port={region.postgres.port} user=dedup_svc dbname=dedup "
            f"sslrootcert=/etc/dedup/ca.pem sslcert=/etc/dedup/{login}.crt "
            f"sslkey=/etc/dedup/{login}.key"
        )

    machine.sh(f"""
        cd /etc/dedup
        sed -i 's,^postgres = .*,postgres = "{connection("dedup_svc")}",' eu.toml
        echo 'DEDUP_HOMES__0__POSTGRES="{connection("dedup_jan")}"' >>eu.janitor.env""")
    rules = "hostssl all dedup_svc,dedup_jan 127.0.0.1/32 scram-sha-256 clientcert=verify-full\n"
    hba = region.postgres.data / "pg_hba.conf"
    hba.write_text(rules + "host all postgres 127.0.0.1/32 scram-sha-256\n")
    region.postgres.execute("postgres", "SELECT pg_reload_conf()")
    machine.sh(f"systemctl start {UNITS}")
    region.wait_for_new_sessions()


def test_the_documented_restart_waits_until_the_instance_is_ready(region: Region) -> None:
    region.machine.sh(f"systemctl start {UNITS}")
    region.wait_for_new_sessions()
    [commands] = code_blocks("upgrade.md", "Restart without failed requests", "bash")
    region.machine.sh(commands)
    assert region.admin.is_ready()
    assert region.accepts_a_key()
