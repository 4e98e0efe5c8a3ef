"""Runs the examples that use the logged-in user as the caller, on a topic that holds failures."""

import itertools
import json
import os
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from typing import Annotated

import doc_examples
import fastapi
import flask
import jwt
import pytest
from psycopg.conninfo import conninfo_to_dict
from test_http_docs import FASTAPI, FLASK, examples
from web_support import KEY, code, new_topic, post_asgi, post_wsgi, serve

from dedup_client import AsyncClient, asgi, wsgi

CALLERS, DJANGO_WSGI = examples("guides/http-apis.md")[3:5]
# docs/reference/http-idempotency.md describes these variations without their code.
DJANGO_ASGI = """
from io import BytesIO

from asgiref.sync import sync_to_async
from django.core.asgi import get_asgi_application
from django.core.handlers.asgi import ASGIRequest

from dedup_client import AsyncClient
from dedup_client.asgi import IdempotencyMiddleware

from .callers import session_user

application = IdempotencyMiddleware(
    get_asgi_application(),
    AsyncClient("http://localhost:8080"),
    "api-charges",
    sync_to_async(lambda scope: session_user(ASGIRequest(scope, BytesIO()))),
    caller_missing_status=401,
    no_effect_on=[403],
)
"""
FLASK_SESSIONS = """
from flask import session


def logged_in_user(environ):
    with app.request_context(environ):
        user_id = session.get("user_id")  # with Flask-Login: current_user.get_id()
        return None if user_id is None else str(user_id)


app.wsgi_app = IdempotencyMiddleware(app.wsgi_app, client, "api-charges", logged_in_user, caller_missing_status=401)
"""
FASTAPI_TOKENS = """
import jwt
from fastapi import Request
from fastapi.security.utils import get_authorization_scheme_param


def logged_in_user(scope):
    _, token = get_authorization_scheme_param(Request(scope).headers.get("authorization"))
    try:
        return jwt.decode(token, SECRET, algorithms=["HS256"], options={"require": ["sub"]})["sub"]
    except jwt.InvalidTokenError:
        return None


app.add_middleware(
    IdempotencyMiddleware, client=client, topic="api-charges", caller=logged_in_user, caller_missing_status=401
)
"""
SECRET = "s" * 32
PROJECT = Path(__file__).with_name("login_project.py").read_text()


@pytest.fixture
def configure(demo, client):
    topic = new_topic(client, on_failure="hold")
    return lambda example: example.replace("api-charges", topic).replace("http://localhost:8080", demo.eu)


def without_line(example, start):
    [line] = [line for line in example.splitlines(keepends=True) if line.startswith(start)]
    return example.replace(line, "")


def check(post, log_in, invalid):
    """`post` takes credential headers. Each charge responds with its user and the number of its row."""
    assert [code(post({})) for _ in range(2)] == [(401, "caller-missing")] * 2
    first, retry, other = (post(log_in(name)) for name in ("ann", "ann", "bob"))
    row = first.json()["row"]
    assert (first.json(), retry.json(), retry.headers["idempotent-replayed"]) == ({"user": "ann", "row": row}, first.json(), "true")
    assert other.json() == {"user": "bob", "row": row + 1}
    assert [code(post(invalid, key="expired")) for _ in range(2)] == [(401, "caller-missing")] * 2
    assert post(log_in("ann"), key="expired").json() == {"user": "ann", "row": row + 2}


def keyed(send, url, prefix=""):
    return lambda headers, key="k": send(url, headers=headers | {"idempotency-key": prefix + key}, json={"amount": 5})


def check_mixed_credentials(send, log_in, *, token_first):
    """A request with two credentials belongs to the user whom its view sees, so a retry with one of them is a replay."""
    session, own, other = log_in("session", "ann?current"), log_in("token", "ann"), log_in("token", "bob")
    stale = {"authorization": "Token stale"}
    cookie, form = {"cookie": session["cookie"]}, {"csrfmiddlewaretoken": session["x-csrftoken"]}
    if token_first:
        cases = [
            ("/api/token-first", session | other, other, {}, "bob"),
            ("/api/token-first", cookie | other, other, {}, "bob"),
            ("/api/token-first", cookie, own, form, "ann"),
        ]
        rejections = [("/api/token-first", session | stale, 401)]
    else:
        cases = [
            ("/api/charges", session | stale, own, {}, "ann"),
            ("/api/charges", session | other, session, {}, "ann"),
            ("/api/charges", cookie | other, own, form, "ann"),
            ("/charges", cookie | stale, session, {}, "ann"),
            ("/charges", cookie | other, session, {}, "ann"),
        ]
        rejections = [("/api/charges", cookie | own, 403), ("/absent", own, 404)]
    for number, (url, *credentials, data, user) in enumerate(cases):
        first, retry = (send(url, headers=each | {"idempotency-key": f"mixed-{number}"}, data=data) for each in credentials)
        assert (number, first.json()["user"], retry.json()) == (number, user, first.json())
    for url, rejected, status in rejections:
        key = {"idempotency-key": url}
        statuses = [send(url, headers=each | key).status_code for each in (rejected, session)]
        assert statuses == [status, 404 if status == 404 else 201]


def write_django_project(directory, example, recipe):
    """Follows the guide. `example` is its code for wsgi.py or asgi.py."""
    callers = CALLERS
    if recipe != "sessions":
        example = example.replace("session_user", "rest_framework_user")
    if recipe == "own classes":
        imports = "from rest_framework.authentication import SessionAuthentication, TokenAuthentication\n"
        callers = imports + callers.replace("APIView()", "APIView(authentication_classes=[TokenAuthentication, SessionAuthentication])")
    (directory / "shop").mkdir()
    (directory / "shop" / "callers.py").write_text(callers)
    (directory / "shop" / ("asgi.py" if "ASGIRequest" in example else "wsgi.py")).write_text(PROJECT + example)


@pytest.mark.parametrize(("server", "module"), [("gunicorn", "wsgi"), ("uvicorn", "asgi")])
@pytest.mark.parametrize("recipe", ["sessions", "rest framework", "own classes"])
def test_django(configure, tmp_path, server, module, recipe):
    write_django_project(tmp_path, configure(DJANGO_WSGI if module == "wsgi" else DJANGO_ASGI), recipe)
    directory = "--pythonpath" if server == "gunicorn" else "--app-dir"
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": str(tmp_path / "db"), "OPTIONS": {"timeout": 60}}
    with serve(server, directory, str(tmp_path), f"shop.{module}:application", DATABASE=json.dumps(database), MIGRATE="1") as http:

        def send(url, **options):
            http.cookies.clear()
            return http.post(url, **options)

        def log_in(kind, name):
            return send(f"/login/{name}").json()[kind]

        expired = {"cookie": "sessionid=expired12345"}
        check(keyed(send, "/charges"), partial(log_in, "session"), expired)
        if recipe != "sessions":
            check_mixed_credentials(send, log_in, token_first=recipe == "own classes")
        if recipe == "rest framework":
            check(keyed(send, "/api/charges", "session-"), partial(log_in, "session"), expired)
            for url in "/api/charges", "/api/by-method":
                check(keyed(send, url, url), partial(log_in, "token"), {"authorization": "Token expired"})

            # The request must not run while only its view can find the user, because the retry would have another caller.
            headers = log_in("token", "ann") | {"x-outage": "1"}
            failed, first, retry = (keyed(send, "/api/charges", "outage-")(headers) for _ in range(3))
            assert (failed.status_code, first.status_code, retry.json()) == (401, 201, first.json())


def test_the_testing_guides_django_example_on_postgres(demo, tmp_path):
    address = conninfo_to_dict(demo.dsn)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": tmp_path.name[-20:], "USER": "postgres"}
    database |= {"HOST": address["host"], "PORT": address["port"]}
    write_django_project(tmp_path, DJANGO_WSGI, "rest framework")
    (tmp_path / "test_app.py").write_text(doc_examples.example(doc_examples.GUIDE.with_name("testing.md"), "Test Django's middleware"))
    command = [sys.executable, "-c", "import shop.wsgi; shop.wsgi.call_command('test', 'test_app', interactive=False)"]
    environment = os.environ | {"DATABASE": json.dumps(database)}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300)
    assert (result.returncode, "Ran 1 test" in result.stderr) == (0, True), result.stderr


def test_flask(configure):
    names = {"__name__": __name__}
    exec(configure(without_line(FLASK, "app.wsgi_app =") + FLASK_SESSIONS), names)
    app, rows = names["app"], itertools.count()
    app.secret_key = SECRET
    app.post("/orders")(lambda: {"user": flask.session.get("user_id") or flask.abort(401), "row": next(rows)})

    def log_in(name):
        return {"cookie": "session=" + app.session_interface.get_signing_serializer(app).dumps({"user_id": name, "login": os.urandom(8)})}

    check(keyed(partial(post_wsgi, app), "/orders"), log_in, {"cookie": "session=forged"})


def test_fastapi(configure):
    names = {"__name__": __name__, "SECRET": SECRET}
    [line] = [line for line in FASTAPI.splitlines() if line.startswith("app.add_middleware(IdempotencyMiddleware")]
    exec(configure(FASTAPI.replace(line, FASTAPI_TOKENS)), names)
    app, rows = names["app"], itertools.count()

    @app.post("/orders")
    def order(token: Annotated[str, fastapi.Depends(fastapi.security.OAuth2PasswordBearer("login"))]):
        try:
            return {"user": jwt.decode(token, SECRET, algorithms=["HS256"])["sub"], "row": next(rows)}
        except jwt.InvalidTokenError:
            raise fastapi.HTTPException(401) from None

    def log_in(name, secret=SECRET, valid_s=3600):
        return {"authorization": "Bearer " + jwt.encode({"sub": name, "exp": time.time() + valid_s, "jti": os.urandom(8).hex()}, secret)}

    post = keyed(partial(post_asgi, app), "/orders")
    check(post, log_in, log_in("ann", valid_s=-60))
    assert post(log_in("ann", secret="f" * 32)).status_code == 401
    padded = post({"authorization": log_in("ann")["authorization"].replace(" ", "  ")}, key="padded")
    assert post(log_in("ann"), key="padded").json() == padded.json()


def test_an_async_caller_may_find_nobody(demo, client):
    async def nobody(scope):
        return None

    response = post_asgi(asgi.IdempotencyMiddleware(None, AsyncClient(demo.eu), new_topic(client), nobody))
    assert (code(response), "anonymous_paths" in response.json()["detail"]) == ((400, "caller-missing"), True)


def test_a_wsgi_caller_may_read_the_body(client):
    app = flask.Flask(__name__)
    app.post("/pay")(lambda: flask.request.form["user"])
    app = wsgi.IdempotencyMiddleware(app, client, new_topic(client), lambda environ: flask.Request(environ).form["user"])
    assert post_wsgi(app, headers=KEY, data={"user": "ann"}).text == "ann"
