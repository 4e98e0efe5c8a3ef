"""A blocked Celery task is not lost to an outage, a time limit, a key in doubt or a warm shutdown."""

import os
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from celery import Celery, chord
from faulty import Switched, hang, pass_on, unavailable
from testkit import Process, Redis, wait_until
from web_support import new_topic, resolve_as_retry

from dedup_client import Client

# Below the default deadline of 30 s plus a lease, with room for a busy machine.
WAIT_S = 60


@pytest.fixture(scope="module")
def site(demo, tmp_path_factory):
    directory = tmp_path_factory.mktemp("celery")
    with (
        Client(demo.eu) as client,
        Redis() as redis,
        Switched(pass_on, demo.eu) as service,
        Celery(broker=redis.url, backend=redis.url) as app,
    ):
        topic = new_topic(client, on_failure="hold", lease_ms=300_000)
        variables = {"DEDUP_URL": service.url, "TOPIC": topic, "REDIS_URL": redis.url, "LEDGER": str(directory)}
        command = [sys.executable, "-m", "celery", "-A", "celery_outage_app", "worker", "--concurrency=1", "--without-mingle"]
        with Process(command, directory / "log", os.environ | variables, cwd=Path(__file__).parent, group=True) as worker:

            def count(name):
                return len((directory / name).read_text()) if (directory / name).exists() else 0

            def expect(name):
                wait_until(lambda: count(name), WAIT_S, name)

            send = partial(app.send_task, ignore_result=True)
            send("pay", ["ready"])
            worker.wait_until_ready(lambda: count("ready.effects"))
            yield SimpleNamespace(
                app=app, send=send, service=service, topic=topic, worker=worker, count=count, expect=expect, directory=directory
            )
            print(worker.output())


@contextmanager
def outage(site, fault):
    site.service.step = fault
    try:
        yield
    finally:
        site.service.step = pass_on


def test_a_task_is_postponed_as_quickly_as_a_web_request_fails(site):
    with outage(site, unavailable):
        site.send("pay", ["quick"])
        wait_until(lambda: site.count("quick.retries") >= 2, WAIT_S)
    site.expect("quick.effects")
    claims = [one for one in site.service.seen if one.path.endswith("/claims") and one.json["key"] == "quick"]
    limits_s = [int(one.headers["dedup-deadline-ms"]) / 900 for one in claims]
    assert max(limits_s) < 5
    assert limits_s[-1] < 1


def test_a_soft_time_limit_during_the_claim_postpones_the_task(site):
    with outage(site, unavailable):
        site.send("pay_patiently", ["soft"], soft_time_limit=3)
        site.expect("soft.retries")
    site.expect("soft.effects")


@pytest.mark.parametrize("task", ["pay", "mail_and_pay"])
def test_a_blocked_task_leaves_before_its_hard_time_limit(site, task):
    with outage(site, hang):
        site.send(task, [task], time_limit=6)
        site.expect(f"{task}.retries")
    site.expect(f"{task}.effects")


def test_a_step_whose_key_is_in_doubt_frees_the_worker_and_runs_after_the_resolution(site, demo, client):
    for name in "caught", "doubt":
        client.release(client.claim(site.topic, name).claim_token)
    site.send("pay_or_give_up", ["caught"])
    site.send("mail_and_pay", ["doubt"])
    wait_until(lambda: site.count("doubt.retries") >= 3, WAIT_S)
    resolve_as_retry(demo.eu, site.topic, "doubt")
    site.expect("doubt.effects")
    # A task that catches the exception has made its own choice.
    assert (site.count("caught.in_doubt"), site.count("caught.retries")) == (1, 0)


def test_the_delay_of_a_task_in_doubt_grows_up_to_a_limit(site, demo, client):
    client.release(client.claim(site.topic, "held").claim_token)
    site.send("pay", ["held"])
    wait_until(lambda: site.count("held.retries") >= 3, WAIT_S)
    resolve_as_retry(demo.eu, site.topic, "held")
    site.expect("held.effects")
    assert [site.count(f"held.after-{delay_s}-s") for delay_s in (1, 2, 3)] == [1, 1, site.count("held.retries") - 2]


def test_a_chord_waits_for_a_postponed_task_which_keeps_its_original_arguments(site, demo, client):
    client.release(client.claim(site.topic, "chord").claim_token)
    header = [site.app.signature("pay_in_cents", [name, {"amount": 1}]) for name in ("chord", "free")]
    result = chord(header, site.app.signature("total"), app=site.app).delay()
    wait_until(lambda: site.count("chord.retries") >= 2, WAIT_S)
    resolve_as_retry(demo.eu, site.topic, "chord")
    assert result.get(WAIT_S) == 200


@pytest.mark.parametrize("task", ["pay", "mail_and_pay"])
@pytest.mark.parametrize("fault", ["broker-fault", "backend-fault"])
def test_a_postponed_task_survives_a_refused_copy_and_a_failing_result_backend(site, demo, client, task, fault):
    key, before = f"{task}-{fault}", site.count(f"{fault}.happened")
    client.release(client.claim(site.topic, key).claim_token)
    (site.directory / fault).touch()
    site.app.send_task(task, [key])
    wait_until(lambda: site.count(f"{fault}.happened") > before, WAIT_S)
    resolve_as_retry(demo.eu, site.topic, key)
    site.expect(f"{key}.effects")


def test_a_waiting_step_survives_a_warm_shutdown(site, client):
    grant = client.claim(site.topic, "deploy")
    site.send("mail_and_pay", ["deploy"])
    site.expect("deploy.mails")
    assert site.worker.stop() == 0
    client.release(grant.claim_token, kind="no_effect")
    site.worker.start()
    site.worker.wait_until_ready(lambda: site.count("deploy.effects"))
