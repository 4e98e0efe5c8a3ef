"""`http_claim` in calls other than `process_once`, and Flask-style tuples in `http_response`."""

from dataclasses import replace
from hashlib import sha256
from http import HTTPStatus

import pytest
from faulty import Faulty, pass_on, reply

from dedup_client import Advice, Claim, Mismatch, StoredResult, http_claim, http_response, new_request_id


@pytest.fixture(params=["claim", "claim_batch", "process_batch"])
def send(request, demo, connect):
    """Sends a claim, as the second item if the call takes a batch."""
    client = connect(demo.eu)
    return {
        "claim": lambda claim: client.claim("payments", claim),
        "claim_batch": lambda claim: client.claim_batch("payments", iter([demo.key(), replace(claim, wait_ms=None)]))[1],
        "process_batch": lambda claim: client.process_batch(
            "payments", [demo.key(), claim], lambda *_: "new", key=lambda one: one, group="default"
        )[1],
    }[request.param]


def payment(key=None, body=b"5"):
    return http_claim("eu", "acme", key or new_request_id(), "POST", "/pay/", body)


def store_legacy_record(client, key):
    fingerprint = "sha256:" + sha256(b"POST\n/pay/\n\n5").hexdigest()
    client.process_once("payments", Claim(payment(key).key, fingerprint=fingerprint), lambda _: "old", group="default")


def test_a_legacy_record_replays(client, send):
    store_legacy_record(client, key := new_request_id())
    assert http_response(send(payment(key))).text == "old"
    assert isinstance(send(payment(key, b"6")), Mismatch)


def test_an_outage_during_the_fallback_is_not_a_mismatch(demo, client, connect):
    store_legacy_record(client, key := new_request_id())
    with Faulty(pass_on, reply(503, {"retry_after_ms": 60_000}), upstream=demo.eu) as service:
        grant, retry = connect(service.url).claim_batch("payments", [demo.key(), replace(payment(key), wait_ms=None)])
    assert grant.claim_token
    assert retry.advice is Advice.HOLD


def test_the_fallback_does_not_bypass_credentials(client, send):
    key = new_request_id()
    first, other = (
        http_claim("eu", None, key, "POST", "/pay", b"", headers={"authorization": "a"} | more) for more in ({}, {"stripe-account": "b"})
    )
    client.complete(client.claim("payments", first).claim_token, StoredResult(b"secret"))
    assert http_response(send(first)).text == "secret"
    assert isinstance(send(other), Mismatch)


def test_another_users_cold_record_is_not_replayed(client, send):
    key = new_request_id()
    first, other = (http_claim("eu", None, key, "POST", "/pay", b"", headers={"cookie": user}) for user in "ab")
    # A record without a fingerprint behaves like one from the cold tier.
    client.process_once(
        "payments", first.key, lambda _: StoredResult(b"secret", headers={"dedup-fingerprint": first.fingerprint}), group="default"
    )
    assert http_response(send(first)).text == "secret"
    assert isinstance(send(other), Mismatch)


def anonymous(key, body=b"5", **headers):
    return http_claim("eu", None, key, "POST", "/pay/", body, headers=headers)


def test_an_anonymous_key_cannot_name_a_callers_record(client, send):
    private = payment()
    client.process_once("payments", private, lambda _: "secret", group="default")
    guess = anonymous(private.key.removeprefix("eu:"))
    result = send(guess)
    assert getattr(result, "grant", result).key == guess.key != private.key


def test_a_record_under_the_unescaped_key_replays_only_to_its_owner(client, send):
    key = f"{new_request_id()}/k"
    fingerprint = anonymous(key, cookie="a").fingerprint
    grant = client.claim("payments", Claim(f"eu:{key}", fingerprint=fingerprint))
    assert http_response(send(anonymous(key, cookie="a"))).status == 409
    client.complete(grant.claim_token, StoredResult(b"old", headers={"dedup-fingerprint": fingerprint}))
    assert http_response(send(anonymous(key, cookie="a"))).text == "old"
    assert isinstance(send(anonymous(key, cookie="b")), Mismatch)


def test_a_new_topic_is_looked_up_once_and_has_no_unescaped_records(demo, client, connect):
    topic, keys = f"new-{new_request_id()}", [f"{new_request_id()}/k" for _ in range(3)]
    client.put_topic(topic, {"window_ms": 600_000})
    client.claim(topic, f"eu:{keys[0]}")
    with Faulty(pass_on, upstream=demo.eu) as service:
        relayed = connect(service.url)
        assert all(relayed.claim(topic, anonymous(key)).claim_token for key in keys)
    assert [request.path.rpartition("/")[2] for request in service.seen] == ["lookup", "claims", "claims", "claims"]


def test_a_failed_lookup_affects_only_its_own_item(demo, connect):
    with Faulty(reply(503, {"retry_after_ms": 60_000}), pass_on, upstream=demo.eu) as service:
        failed, grant, repeat = connect(service.url).claim_batch("payments", [anonymous(f"{new_request_id()}/k"), *[demo.key()] * 2])
    assert (failed.advice, bool(grant.claim_token), repeat.of_index) == (Advice.HOLD, True, 1)


@pytest.mark.parametrize(
    ("value", "status", "body"),
    [
        (({"paid": False}, 402), 402, '{"paid":false}'),
        (("no", "402 Payment Required"), 402, "no"),
        ((b"no", HTTPStatus.PAYMENT_REQUIRED), 402, "no"),
        ((None, 204), 204, ""),
        ((7, 402), 200, "[7,402]"),
        (("items", 3), 200, '["items",3]'),
        (("a", 402, "b"), 200, '["a",402,"b"]'),
        (["a", 402], 200, '["a",402]'),
    ],
)
def test_tuples(client, value, status, body):
    claim = payment()
    for _ in range(2):
        response = http_response(client.process_once("payments", claim, lambda _: value, group="default"))
        assert (response.status, response.text) == (status, body)


def test_a_tuple_can_release_the_key_and_set_headers(client):
    claim, values = payment(), [("a,b", 201, {"Content-Type": "text/csv", "Location": "/1"}), ({}, 429)]
    busy, *created = (http_response(client.process_once("payments", claim, lambda _: values.pop(), group="default")) for _ in range(3))
    assert busy.status == 429
    assert [(one.status, one.media_type, one.headers["location"]) for one in created] == [(201, "text/csv", "/1")] * 2


def test_a_tuple_under_a_plain_key_stays_an_array_and_keeps_its_status(demo, client):
    key = demo.key()
    results = [client.process_once("payments", key, lambda _: ({"paid": False}, 402), group="default") for _ in range(2)]
    assert results[1].result.json() == [{"paid": False}, 402]
    assert [http_response(result).status for result in results] == [402, 402]


def test_without_request_headers_a_brotli_response_replays_unchanged(client):
    claim, stored = payment(), StoredResult(b"compressed", headers={"content-encoding": "br"})
    for _ in range(2):
        response = http_response(client.process_once("payments", claim, lambda _: stored, group="default"))
        assert (response.status, response.body, response.headers.get("content-encoding")) == (200, stored.body, "br")


@pytest.mark.parametrize("caller", ["", " "])
@pytest.mark.parametrize("headers", [None, {}])
def test_a_blank_caller_is_an_error(caller, headers):
    with pytest.raises(ValueError, match="caller is blank"):
        http_claim("eu", caller, "k", "POST", "/pay", b"", headers=headers)


def test_no_caller_needs_headers():
    with pytest.raises(ValueError, match="headers"):
        http_claim("eu", None, "k", "POST", "/pay", b"")


def test_a_caller_must_be_a_string():
    with pytest.raises(TypeError, match="caller must be a string, not int"):
        http_claim("eu", 7, "k", "POST", "/pay", b"")
