"""The rules of docs/reference/http-idempotency.md, through both middlewares and `http_claim`."""

import asyncio
import gzip
import json
import pickle
import uuid
import zlib
from dataclasses import replace
from decimal import Decimal
from hashlib import sha256
from pathlib import Path

import flask
import httpx
import pytest
from faulty import Faulty, pass_on, reply
from web_support import KEY, code, new_topic, post_asgi, post_wsgi, resolve_as_succeeded

from dedup_client import AsyncClient, Claim, Client, Duplicate, FailedForGood, StoredResult, asgi, http_claim, http_response, wsgi

VECTORS = json.loads((Path(__file__).parents[3] / "tests/clients/idempotency.json").read_text())
REQUESTS = VECTORS["requests"]
middlewares = pytest.mark.parametrize("api", ["asgi", "wsgi"], indirect=True)


class Api:
    """An application with a fixed response, which records the request bodies that reach it."""

    def __init__(self, kind, url, topic):
        self.kind, self.url, self.topic = kind, url, topic
        self.status, self.headers, self.body = 201, [], b"paid"
        self.caller, self.options, self.effects = "acme", {}, []

    async def asgi(self, scope, receive, send):
        self.effects.append((await receive())["body"])
        await send({"type": "http.response.start", "status": self.status, "headers": self.headers})
        await send({"type": "http.response.body", "body": self.body})

    def wsgi(self, environ, start_response):
        self.effects.append(environ["wsgi.input"].read())
        start_response(f"{self.status} X", [(name.decode(), value.decode("latin-1")) for name, value in self.headers])
        return [self.body]

    def handler(self, work):
        self.effects.append(None)
        return StoredResult(self.body, None, self.status, {name.decode(): value.decode("latin-1") for name, value in self.headers})

    def post(self, url="/pay", *, headers=KEY, **options):
        caller = None if self.caller is None else lambda _: self.caller
        if self.kind == "asgi":
            app = asgi.IdempotencyMiddleware(self.asgi, AsyncClient(self.url), self.topic, caller, region="eu", **self.options)
            return post_asgi(app, url, headers=headers, raises=True, **options)
        with Client(self.url) as client:
            if self.kind == "wsgi":
                app = wsgi.IdempotencyMiddleware(self.wsgi, client, self.topic, caller, region="eu", **self.options)
                return post_wsgi(app, url, headers=headers, **options)
            request = httpx.Request("POST", url, headers=headers, **options)
            claim = http_claim("eu", self.caller, "k", "POST", url, request.read(), headers=request.headers, **self.options)
            result = http_response(pickle.loads(pickle.dumps(client.process_once(self.topic, claim, self.handler, group="default"))))
        pairs = [(name, value.encode("latin-1")) for name, value in result.headers.items()]
        return httpx.Response(result.status, headers=pairs, content=result.body)


@pytest.fixture(params=["asgi", "wsgi", "helper"])
def api(request, demo, client):
    return Api(request.param, demo.eu, new_topic(client))


@middlewares
@pytest.mark.parametrize("row", REQUESTS, ids=lambda row: row["name"])
def test_shared_vectors(api, client, row):
    api.caller, api.options = row["caller"], {name: row.get(name) for name in ("key_header", "key_json")}
    webhook = {"paths": ["/hook"]} if any(api.options.values()) else {}
    api.options |= webhook
    api.post(row["target"], headers=row["headers"], content=row["body"])
    stored = client.claim(api.topic, Claim(row["key"], fingerprint=row["fingerprint"]))
    scoped = {"dedup-scoped": "1"} if row["caller"] or webhook else {}
    assert stored.result.headers == {"dedup-fingerprint": row["fingerprint"], **scoped}
    assert api.effects == [row["body"].encode()]


def test_anonymous_key_vectors():
    for region, key, claimed in VECTORS["anonymous_keys"]:
        assert http_claim(region, None, key, "POST", "/", b"", headers={}).key == claimed


@middlewares
def test_delivery_id_vectors(api, client):
    api.caller = None
    for n, row in enumerate(VECTORS["delivery_ids"]):
        api.options = {"paths": ["/**"]} | {name: row[name] or None for name in ("key_header", "key_json", "key_form")}
        response = api.post(f"/{n}", headers=row["headers"], content=row["body"])
        if row["problem"]:
            assert code(response) == (400, row["problem"]), row["name"]
        else:
            key = f"eu:{sha256(b'POST /%d' % n).hexdigest()[:32]}/{row['id']}"
            assert client.lookup(api.topic, key)["home"]["state"] == "done", row["name"]


@middlewares
@pytest.mark.parametrize("method", ["POST", "PATCH", "PUT", "DELETE"])
def test_a_delivery_without_its_id_is_rejected(api, method):
    api.options = {"key_header": "x-id", "key_form": "Sid", "paths": ["/pay"], "required": False}
    response = api.post(method=method, headers={"x-id": "1"})
    assert (code(response), response.json()["detail"], api.effects) == ((400, "key-missing"), "send the form field Sid", [])


@middlewares
@pytest.mark.parametrize(
    ("methods", "honoured", "required"),
    [({}, ["POST", "PATCH", "PUT", "DELETE"], ["POST", "PATCH"]), ({"methods": ["post", "PUT"]}, ["POST", "PUT"], ["POST", "PUT"])],
)
def test_methods(api, methods, honoured, required):
    api.options = {"required": True, **methods}
    for method in "GET", "POST", "PATCH", "PUT", "DELETE":
        _, retry = (api.post(method=method, headers={"idempotency-key": method}) for _ in range(2))
        assert ("idempotent-replayed" in retry.headers) == (method in honoured)
        assert api.post(method=method, headers={}).status_code == (400 if method in required else 201)


@pytest.mark.parametrize("row", [row for row in REQUESTS if row["legacy_fingerprint"]], ids=lambda row: row["name"])
def test_legacy_records_replay(api, client, row):
    grant = client.claim(api.topic, Claim(row["key"], fingerprint=row["legacy_fingerprint"]))
    client.complete(grant.claim_token, StoredResult(b"old", status=201))
    api.caller = row["caller"]
    assert api.post(row["target"], headers=row["headers"], content=row["body"]).text == "old"
    assert api.effects == []


def test_release_statuses(api):
    for api.status in (307, 308, 401, 403, 408, 425, 429):
        assert api.post().status_code == api.status
    api.status, api.options = 307, {"release_on": []}
    api.post()
    api.status = 429
    assert [api.post("/pay/").status_code for _ in range(2)] == [429, 429]
    assert len(api.effects) == 9


@pytest.mark.parametrize("status", [500, 502, 503, 504])
@pytest.mark.parametrize("is_listed", [False, True])
def test_a_server_error_is_stored_unless_it_is_listed(api, status, is_listed):
    api.status, api.options = status, {"release_on": [status]} if is_listed else {}
    assert ([api.post().status_code for _ in range(2)], len(api.effects)) == ([status, status], 2 if is_listed else 1)


def test_upload_with_a_new_boundary(api):
    assert [api.post(files={"file": content}).status_code for content in (b"a", b"a", b"b")] == [201, 201, 422]
    assert len(api.effects) == 1


@pytest.mark.parametrize("first", [{}, {"cookie": "s=1"}])
def test_other_credentials_get_no_replay(api, first):
    api.caller = None
    api.post(headers=KEY | first)
    for name in ("cookie", "authorization", "x-api-key", "stripe-account", "x-client-id"):
        assert code(api.post(headers=KEY | first | {name: "other"})) == (422, "key-reused")
    assert api.post(headers=KEY | first | {"x-csrf-token": "new"}).text == "paid"
    assert len(api.effects) == 1


@middlewares
@pytest.mark.parametrize("options", [{}, {"key_header": "idempotency-key", "paths": ["/pay"]}], ids=["api", "webhook"])
def test_a_blank_caller_is_missing(api, options):
    api.options = options
    for api.caller in "", " ":
        assert code(api.post()) == (400, "caller-missing")
    assert api.effects == []


def test_an_uncompared_record_is_not_replayed_without_a_caller(api, client):
    client.complete(client.claim(api.topic, "eu:k").claim_token, StoredResult(b"secret"))
    api.caller = None
    assert code(retry := api.post()) == (410, "answer-not-kept")
    assert retry.json()["detail"] == "the first request's credentials can no longer be compared"


@pytest.mark.parametrize("second", ["asgi", "wsgi", "helper"])
def test_replayed_headers(api, second):
    api.options = {"first_only": ["X-Once"]}
    api.headers = [(b"Set-Cookie", b"s=1"), (b"x-once", b"1"), (b"connection", b"x-hop"), (b"x-hop", b"1"), (b"x-tab", b"a\tb")]
    api.headers += [(b"dedup-fingerprint", b"wrong"), (b"dedup-base64-x-added", b"YQ=="), (b"dedup-scoped", b"1")]
    first = api.post()
    assert (first.headers["set-cookie"], [name for name in first.headers if name.startswith("dedup-")]) == ("s=1", [])
    api.kind = second
    assert dict(api.post().headers) == {"x-tab": "a\tb", "idempotent-replayed": "true", "content-length": "4"}


def test_latin1_headers(api):
    api.headers = [(b"content-disposition", b"attachment; filename=caf\xe9")]
    for _ in range(2):
        assert api.headers[0] in api.post().headers.raw


@pytest.mark.parametrize(
    ("coding", "body"), [("gzip", gzip.compress(b"paid")), ("deflate", zlib.compress(b"paid"))], ids=["gzip", "deflate"]
)
def test_compressed_replays(api, coding, body):
    api.headers, api.body = [(b"content-encoding", coding.encode()), (b"etag", b'"1"')], body
    for accepted, compressed in [(coding, True), ("*", True), (f"{coding};q=0.5", True), ("br", False), (f"*, {coding};q=0.0", False)]:
        response = api.post(headers=KEY | {"accept-encoding": accepted})
        assert (response.text, "content-encoding" in response.headers, "etag" in response.headers) == ("paid", compressed, compressed)
    assert len(api.effects) == 1


@pytest.mark.parametrize(("coding", "size"), [(b"compress", 1), (b"gzip", (2 << 20) + 1)])
def test_replays_that_cannot_be_decompressed(api, coding, size):
    api.headers, api.body = [(b"content-encoding", coding)], gzip.compress(bytes(size))
    api.post()
    assert code(api.post(headers=KEY | {"accept-encoding": "identity"})) == (406, "encoding-not-accepted")


@pytest.mark.parametrize("size", [100_000, 1 << 20, 2 << 20])
def test_large_responses(api, size):
    api.body = bytes(size)
    assert api.post().content == api.body
    assert code(retry := api.post()) == (410, "answer-not-kept")
    assert "too large" in retry.json()["detail"]


@middlewares
@pytest.mark.parametrize("status", [204, 304])
def test_statuses_without_a_body(api, status):
    api.status, api.headers, api.body = status, [(b"content-length", b"9")], b""
    assert [api.post().status_code for _ in range(2)] == [status, status]
    assert dict(api.post().headers) == {"idempotent-replayed": "true"}


def test_the_first_caller_gets_an_unrecorded_response(api, demo):
    with Faulty(pass_on, reply(503, {"retry_after_ms": 60_000}), upstream=demo.eu) as service:
        api.url = service.url
        response = api.post()
    assert (response.status_code, response.text, response.headers["idempotency-enforced"]) == (201, "paid", "false")


@middlewares
def test_invalid_requests_do_not_run(api):
    api.options = {"required": True, "body_bytes_max": 3}
    assert code(api.post(headers={})) == (400, "key-missing")
    assert code(api.post(content="1234")) == (413, "body-too-large")
    for keys in ([""], ["a", "b"], ['"a"', '"b"'], ["k" * 600]):
        assert code(api.post(headers=[("idempotency-key", key) for key in keys])) == (400, "key-invalid")
    api.options = {"key_json": "/id", "paths": ["/pay"]}
    for value in ("null", '" "', "1.5", "true", "{}", r'"\ud83d"', r'"\u0000"', "[" * 100_000):
        assert code(api.post(content=f'{{"id":{value}}}')) == (400, "key-invalid")
    assert api.effects == []


@middlewares
def test_requests_outside_a_webhooks_paths_pass(api):
    api.options = {"key_json": "/id", "paths": ["/pay"]}
    requests = [("/other", b"a=1"), ("/other", b'{"id":1}')] * 2
    for path, body in requests:
        api.post(path, content=body)
    assert api.effects == [body for _, body in requests]


@middlewares
@pytest.mark.parametrize("source", [{"key_header": "Delivery_Id"}, {"key_json": "/id"}])
def test_webhooks(api, source):
    api.caller, api.options, api.body = None, source | {"paths": ["/hook"]}, bytes(100_000)
    for n, api.status in enumerate((400, 302, 500, 200, 200)):
        response = api.post("/hook", headers={"delivery_id": "d", "x-signature": str(n)}, json={"id": "d", "attempt": n})
        assert response.status_code == api.status
    assert (response.json(), len(api.effects)) == ({"duplicate": True}, 4)


@middlewares
@pytest.mark.parametrize("caller", [None, "acme"])
def test_only_a_copy_of_a_delivery_gets_its_response(api, caller):
    api.caller, api.options = caller, {"key_json": "/id", "paths": ["/hook"]}
    responses = [api.post("/hook", json={"id": "d", "amount": amount}).text for amount in (5, 6, 5)]
    assert (responses, len(api.effects)) == (["paid", '{"duplicate":true}', "paid"], 1)


@middlewares
def test_a_deliverys_query_is_part_of_its_key(api):
    api.options = {"key_json": "/id", "paths": ["/hook"]}
    for target in ["/hook", "/hook?tenant=a", "/hook?tenant=b"] * 2:
        assert api.post(target, json={"id": "d"}).text == "paid"
    assert len(api.effects) == 3


@middlewares
@pytest.mark.parametrize("target", ["/hook", "/hook?tenant=a"])
@pytest.mark.parametrize("headers", [None, {}, {"dedup-fingerprint": "sha256:0", "dedup-scoped": "1"}])
def test_a_delivery_that_an_earlier_release_stored_neither_runs_nor_replays(api, client, target, headers):
    api.options = {"key_json": "/id", "paths": ["/hook"], "wait_ms": 0}
    # Only this topic counts as migrated.
    api.topic, delivery = "payments", {"id": uuid.uuid4().hex}
    scopes = "".join(sha256(scope).hexdigest()[:32] + "/" for scope in (b"acme", b"POST /hook"))
    grant = client.claim(api.topic, f"eu:{scopes}{delivery['id']}")
    assert code(api.post(target, json=delivery)) == (409, "in-progress")
    client.complete(grant.claim_token, None if headers is None else StoredResult(b"secret", headers=headers))
    assert (api.post(target, json=delivery).text, api.effects) == ('{"duplicate":true}', [])


@middlewares
@pytest.mark.parametrize(("allowed", "expected"), [("https://shop.example",) * 2, ("*", "*"), ("https://other.example", None)])
def test_cors_headers_on_replays_and_errors(api, allowed, expected):
    api.options = {"allow_origins": [allowed]}
    api.post()
    for key, body in [("k", ""), ("k", "other"), ("", "")]:
        headers = api.post(headers={"idempotency-key": key, "origin": "https://shop.example"}, content=body).headers
        assert headers.get("access-control-allow-origin") == expected
        assert ("access-control-allow-credentials" in headers) == (allowed == "https://shop.example")


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"allow_origins": ["shop.example"], "caller": None},
        {"paths": None, "key_json": "/id"},
        {"paths": [], "key_json": "/id"},
        {"key_json": "id"},
        {"key_header": ""},
        {"key_json": ["/id", "source"]},
        {"key_header": []},
        {"key_form": ""},
        {"key_form": {"a", "b"}},
        {"no_effect_on": [200], "caller": None},
        {"no_effect_on": [600], "caller": None},
        {"no_effect_on": "401", "caller": None},
        {"no_effect_on": 401, "caller": None},
        {"idempotency_header": "X Key", "caller": None},
        {"idempotency_header": "", "caller": None},
        {"idempotency_header": ["X-Key"], "caller": None},
        {"idempotency_header": "X-Key", "key_json": "/id"},
        {"anonymous_paths": "/", "caller": None},
        {"anonymous_paths": ["signup"], "caller": None},
        {"anonymous_paths": ["/signup?plan=a"], "caller": None},
        {"caller": asyncio.sleep},
        {"caller_missing_status": 404, "caller": None},
        {"caller_missing_status": "401", "caller": None},
        {"caller_missing_status": 401.0, "caller": None},
    ],
)
def test_invalid_options(client, options):
    with pytest.raises((TypeError, ValueError), match=next(iter(options), "caller")):
        wsgi.IdempotencyMiddleware(None, client, "payments", **options)


def decline():
    raise FailedForGood("declined")


@pytest.mark.parametrize(
    ("handler", "status", "body"),
    [
        (lambda: None, 200, ""),
        (lambda: {"sum": Decimal("9.90")}, 200, '{"sum":"9.90"}'),
        (lambda: flask.Response("declined", 402), 402, "declined"),
        (decline, 422, "declined"),
    ],
)
def test_helper_results(client, handler, status, body):
    topic, claim = new_topic(client), replace(http_claim("eu", "acme", "k", "POST", "/", b""), lease_ms=20_000)
    results = [client.process_once(topic, claim, lambda _: handler(), group="default") for _ in range(2)] + [client.claim(topic, claim)]
    assert isinstance(results[1], Duplicate)
    for response in map(http_response, results):
        assert (response.status, response.text, response.headers.get("dedup-fingerprint")) == (status, body, None)


def test_helper_reports_a_dropped_result(client):
    topic, claim = new_topic(client), http_claim("eu", "acme", "k", "POST", "/", b"")
    assert [http_response(client.process_once(topic, claim, lambda _: object(), group="default")).status for _ in range(2)] == [500, 410]


def test_helper_rejects_missing_keys(client):
    with pytest.raises(ValueError, match="no idempotency key"):
        http_claim("eu", "acme", None, "POST", "/", b"")
    result = client.process_once(new_topic(client), http_claim("eu", "acme", " ", "POST", "/", b""), lambda _: "paid")
    assert http_response(result).json()["code"] == "key-invalid"


def test_helper_finds_the_boundary_without_headers():
    [row] = [row for row in REQUESTS if row["name"] == "multipart"]
    assert http_claim("eu", "acme", "k", "POST", "/pay", row["body"].encode()).fingerprint == row["fingerprint"]


@pytest.mark.parametrize("status", [307, 401, 408, 429])
def test_no_status_rules_out_an_effect(api, client, status):
    api.topic, api.status = new_topic(client, on_failure="hold"), status
    assert api.post().status_code == status
    assert code(api.post()) == (409, "in-doubt")


@pytest.mark.parametrize("status", [200, 302, 400, 401, 500, 504])
@pytest.mark.parametrize("value", [b"true", b"TRUE"])
def test_a_response_reports_no_effect(api, client, status, value):
    api.topic, api.status, api.headers = new_topic(client, on_failure="hold"), status, [(b"Dedup-No-Effect", value)]
    for response in api.post(), api.post():
        assert (response.status_code, response.text, response.headers.get("dedup-no-effect")) == (status, "paid", None)
    assert len(api.effects) == 2


def test_another_value_reports_nothing_and_is_removed(api, client):
    api.caller, api.headers = None, [(b"dedup-no-effect", b"false")]
    assert [api.post().headers.get("dedup-no-effect") for _ in range(2)] == [None, None]
    assert len(api.effects) == 1
    assert "dedup-no-effect" not in client.lookup(api.topic, "eu:k")["home"]["record"]["result"]["headers"]


@middlewares
@pytest.mark.parametrize("options", [{"paths": ["/other"]}, {"methods": ["PUT"]}, {"idempotency_header": "X-Key"}])
def test_the_header_is_removed_without_a_claim(api, options):
    api.options, api.headers = options, [(b"dedup-no-effect", b"true"), (b"x-other", b"1")]
    assert dict(api.post().headers) == {"x-other": "1"}


@pytest.mark.parametrize("status", [301, 400, 401, 504])
def test_a_listed_status_has_no_effect(api, client, status):
    api.topic, api.status, api.options = new_topic(client, on_failure="hold"), status, {"no_effect_on": [301, 400, 401, 504]}
    assert [api.post().status_code for _ in range(2)] == [status, status]
    api.status = 429
    assert ([api.post().status_code for _ in range(2)], len(api.effects)) == ([429, 409], 3)


def test_a_resolved_key_names_the_cause(api, client):
    api.topic, api.status, api.caller = new_topic(client, on_failure="hold"), 429, None
    api.post()
    resolve_as_succeeded(api.url, api.topic, "eu:k")
    assert code(retry := api.post()) == (410, "answer-not-kept")
    assert retry.json()["detail"].startswith("an operator resolved this key without storing a response")


@middlewares
@pytest.mark.parametrize("name", ["X-Idempotency-Key", "Request_Id"])
def test_another_key_header_keeps_the_rules_for_apis(api, name):
    api.options = {"idempotency_header": name, "required": True}
    assert [api.post(headers={name: "k"}, content=amount).status_code for amount in ("5", "5", "5000")] == [201, 201, 422]
    for response in api.post(headers=KEY), api.post(headers={name: ""}):
        assert (response.status_code, name in response.json()["detail"]) == (400, True)
    assert api.effects == [b"5"]


@pytest.mark.parametrize("status", [400, 401, 403])
def test_the_status_for_a_missing_caller(demo, client, status):
    options = {"caller_missing_status": status, "allow_origins": ["https://shop.example"]}
    for module, own_client, post in (asgi, AsyncClient(demo.eu), post_asgi), (wsgi, client, post_wsgi):
        app = module.IdempotencyMiddleware(None, own_client, "payments", module.header("x-api-key"), **options)
        response = post(app, headers=KEY | {"origin": "https://shop.example"})
        assert (code(response), response.json()["status"]) == ((status, "caller-missing"), status)
        assert response.headers["access-control-allow-origin"] == "https://shop.example"


@middlewares
@pytest.mark.parametrize("listed", ["/signup", "/signup/"])
def test_an_anonymous_path_ignores_the_caller(api, listed):
    api.options = {"anonymous_paths": [listed]}
    for api.caller, path in [("acme", "/signup"), ("other", "/signup/")]:
        assert api.post(path).status_code == 201
    assert code(api.post("/signup", headers=KEY | {"cookie": "s=1"})) == (422, "key-reused")
    assert len(api.effects) == 1
