"""How a commit, a rollback or a closed session ends the claims that wait for it."""

import asyncio
from contextlib import closing, nullcontext, suppress
from contextvars import Context

import fastapi
import flask
import pytest
from conftest import is_held_after_expiry
from django.db import IntegrityError, connections, transaction
from fastapi.testclient import TestClient
from inbox_fixtures import (
    ASYNC_DRIVERS,
    INSERT,
    POLICY,
    READ,
    fail,
    kinds,
    on_all_servers,
    on_mariadb,
    on_postgres,
    with_django,
    with_session,
    with_sqlalchemy,
)
from inbox_stores import Entry
from sqlalchemy import ForeignKey, exc, func, select
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship

from dedup_client import Advice, AsyncClient, Claim, asgi, wsgi

AFTER_COMMIT = {
    "mask": lambda session, entry: setattr(entry, "name", "****"),
    "mask and autoflush": lambda session, entry: (setattr(entry, "name", "****"), session.scalar(select(Entry))),
    "read": lambda session, entry: session.scalar(select(func.round(1.5))),
}


@on_postgres
@with_session
@pytest.mark.parametrize("then", AFTER_COMMIT.values(), ids=AFTER_COMMIT)
@pytest.mark.parametrize("protection", ["decorator", "asgi", "wsgi"])
def test_a_route_that_committed_runs_once_although_its_session_is_closed(consumer, store, database, protection, then):
    def open_session():
        with Session(store.engine) as session:
            yield session

    def pay(name: str, session=fastapi.Depends(open_session)):  # noqa: B008
        session.add(entry := Entry(name=name))
        session.commit()
        then(session, entry)
        return "paid"

    if protection == "wsgi":
        app = flask.Flask(__name__)
        app.wsgi_app = wsgi.IdempotencyMiddleware(app.wsgi_app, consumer.client, consumer.topic, None)
        app.post("/<name>")(lambda name: pay(name, store.owner))
        app.teardown_request(lambda _: store.owner.remove())
    else:
        app = fastapi.FastAPI()
        app.post("/{name}")(consumer.decorate(None)(pay) if protection == "decorator" else pay)
    if protection == "asgi":
        app.add_middleware(asgi.IdempotencyMiddleware, client=AsyncClient(consumer.url), topic=consumer.topic, caller=None)
    with nullcontext(app.test_client()) if protection == "wsgi" else TestClient(app) as http:
        assert [http.post("/a", headers={"idempotency-key": consumer.group}).status_code for _ in range(3)] == [200] * 3
    assert database.ledger() == ["a"]


@on_postgres
@with_sqlalchemy
@pytest.mark.parametrize(("end", "state"), [("close", "in_progress"), ("raise", "in_progress"), ("rollback", "released")])
def test_writes_after_the_handlers_commit_release_only_if_they_are_rolled_back(consumer, store, once, end, state):
    with suppress(KeyError), closing(store.owner):
        once("a", lambda: (store.write("a"), store.owner.commit(), store.execute(INSERT)))
        getattr(store.owner, end, fail)()
    assert consumer.state("a") == state


@on_postgres
@pytest.mark.parametrize(("then", "state"), [("add", "in_progress"), ("flush", "in_progress"), ("autoflush", "done")])
def test_closing_an_async_session_does_not_complete_half_of_the_work(consumer, database, dialect, then, state):
    @consumer.decorate(None, client=AsyncClient(consumer.url))
    async def pay(name, session):
        session.add(entry := Entry(name=name))
        await session.commit()
        entry.name = "changed"
        if then == "add":
            session.add(Entry(name="second"))
        else:
            await (session.flush() if then == "flush" else session.scalar(select(Entry)))

    async def main():
        engine = create_async_engine(database.url.set(drivername=ASYNC_DRIVERS[dialect]))
        async with AsyncSession(engine) as session:
            await pay("a", session)
            await session.flush()
        await engine.dispose()

    asyncio.run(main())
    assert consumer.state("a") == state


@on_postgres
@with_session
@pytest.mark.parametrize(("change", "state"), [("hide", "done"), ("delete", "in_progress"), ("add", "in_progress")])
def test_an_autoflush_does_not_change_what_closing_means(consumer, store, once, change, state):
    class Base(DeclarativeBase):
        pass

    class Part(Base):
        __tablename__ = f"parts_{change}"
        id: Mapped[int] = mapped_column(primary_key=True)
        whole_id = mapped_column(ForeignKey(id))
        parts = relationship("Part", cascade="all, delete-orphan")

    def pay():
        session.add(whole := Part(parts=[Part()]))
        session.commit()
        {"hide": whole.parts.clear, "delete": lambda: session.delete(whole), "add": lambda: session.add(Part())}[change]()
        session.scalar(select(Part))

    Base.metadata.create_all(store.engine)
    with Session(store.engine) as session:
        assert kinds([once("a", pay)]) == ["Done"]
    assert consumer.state("a") == state


@on_postgres
@with_session
@pytest.mark.parametrize("then", [lambda session: None, lambda session: session.scalar(select(Entry))], ids=["unflushed", "autoflush"])
def test_a_commit_in_another_session_does_not_excuse_closed_changes(consumer, store, database, once, then):
    def audit():
        """Its session is freed, so the next one may get the same `id()`."""
        with Session(store.engine) as session, session.begin():
            session.add(Entry(name="audit"))

    def rename():
        audit()
        store.owner.scalar(select(Entry)).name = "new"
        then(store.owner)

    database.query(INSERT)
    with closing(store.owner):
        once("a", rename)
    assert consumer.state("a") == "in_progress"


@on_postgres
@with_session
def test_a_later_error_does_not_release_committed_work(consumer, store, once):
    def pay():
        store.owner.add(entry := Entry(name="a"))
        store.owner.commit()
        entry.name = "****"

    with suppress(KeyError), closing(store.owner):
        once("a", pay)
        fail()
    assert consumer.state("a") == "done"


@on_postgres
@with_session
@pytest.mark.parametrize("in_savepoint", [False, True])
@pytest.mark.parametrize(("commits", "state"), [(True, "done"), (False, "released")])
def test_a_caught_flush_error_releases_only_if_nothing_has_committed(consumer, store, once, in_savepoint, commits, state):
    def pay():
        store.write("a")
        if commits:
            store.owner.commit()
        with suppress(exc.IntegrityError), store.savepoint() if in_savepoint else nullcontext():
            store.write(None)
            store.owner.flush()

    with closing(store.owner):
        once("a", pay)
    assert consumer.state("a") == state


@with_session
def test_a_commit_without_writes_does_not_excuse_closed_writes(consumer, store, once):
    once("a", lambda: (store.execute(READ), store.owner.commit(), store.write("a")))
    store.owner.close()
    assert consumer.state("a") == "released"


@on_mariadb
@pytest.mark.parametrize("style", ["plain", "savepoints", "swallowed", "swallowed returning", "inbox"])
def test_a_batch_loses_nothing_when_the_database_rolls_back(consumer, store, database, framework, style):
    def handler(_, name):
        with store.savepoint() if style == "savepoints" else suppress(Exception) if "swallowed" in style else nullcontext():
            store.execute(READ)
            store.execute(f"INSERT INTO ledger (name) VALUES ('{name}') {'RETURNING id' if 'returning' in style else ''}")
            if name == "b" and conflicts:
                Context().run(database.query, conflicts.pop())
                store.execute("UPDATE ledger SET name = 'mine' WHERE id = -1")

    def deliver(names):
        mode = store.mode if style == "inbox" else None
        with store.begin():
            results = consumer.client.process_batch(consumer.topic, names, handler, key=consumer.claim, mode=mode)
        return [name for name, result in zip(names, results, strict=True) if result.advice != Advice.ACK]

    database.query("INSERT INTO ledger VALUES (-1, 'old')")
    if framework == "django":
        # Django overrides the server's default.
        store.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    conflicts = ["UPDATE ledger SET name = 'rival' WHERE id = -1"]
    held = deliver("abc")
    assert (held[:2], deliver(held), sorted(database.ledger())) == (["a", "b"], [], ["a", "b", "c", "rival"])


@on_mariadb
@with_django
def test_a_rollback_in_a_failing_procedure_releases_the_earlier_keys(consumer, store, database, once):
    database.query("CREATE PROCEDURE give_up() BEGIN ROLLBACK; SIGNAL SQLSTATE '40001'; END")
    with store.begin():
        once("a", lambda: store.write("a"))
        once("b", lambda: connections[store.alias].cursor().callproc("give_up"))
    assert (consumer.state("a"), database.ledger()) == ("released", [])


@pytest.mark.parametrize("dialect", ["mysql", "mariadb", "sqlite"])
def test_an_error_that_undoes_only_its_statement_releases_nothing(consumer, store, database, once):
    with store.begin():
        once("a", lambda: store.execute(INSERT))
        with pytest.raises((IntegrityError, exc.IntegrityError)):
            store.execute("INSERT INTO ledger (name) VALUES (NULL)")
    assert (consumer.state("a"), database.ledger()) == ("done", ["text"])


@on_postgres
@pytest.mark.parametrize("failure", ["swallowed", "commit"])
def test_a_commit_that_does_not_succeed_is_a_failure_that_a_topic_can_hold(consumer, store, once, failure):
    consumer.topic = "held-failures"
    consumer.client.put_topic(consumer.topic, {**POLICY, "on_failure": "hold"})
    with pytest.raises((IntegrityError, exc.IntegrityError)) if failure == "commit" else nullcontext(), store.begin():
        once("a", lambda: store.execute(INSERT))
        store.execute(f"CREATE TEMPORARY TABLE late (n int UNIQUE {'INITIALLY DEFERRED' if failure == 'commit' else ''})")
        with suppress(Exception):
            store.execute("INSERT INTO late VALUES (1), (1)")
    assert kinds([once("a", pytest.fail)]) == ["InDoubt"]


@on_postgres
@with_sqlalchemy
def test_a_commit_that_loses_its_connection_is_unknown(consumer, store, database, hold_topic):
    consumer.client.process_once(hold_topic, Claim(consumer.group, lease_ms=3000), lambda _: store.execute(INSERT))
    database.query(f"SELECT pg_terminate_backend({store.driver_connection().info.backend_pid}, 60000)")
    with pytest.raises(exc.OperationalError):
        store.owner.commit()
    assert is_held_after_expiry(consumer.client.claim(hold_topic, Claim(consumer.group, wait_ms=20_000)))


@on_all_servers
@with_django
def test_djangos_manual_commits_and_savepoints(consumer, store, database, once):
    connection = connections[store.alias]
    connection.set_autocommit(False)
    for name, ends in zip("abcd", (["commit"], ["commit", "rollback"], ["rollback"], ["commit", "close"]), strict=True):
        once(name, lambda name=name: store.write(name))
        for end in ends:
            getattr(connection, end)()
    with store.begin():
        savepoint = transaction.savepoint(store.alias)
        once("e", lambda: store.write("e"))
        transaction.savepoint_rollback(savepoint, store.alias)
    assert ([consumer.state(name) for name in "abcde"], database.ledger()) == (
        ["done", "done", "released", "done", "released"],
        list("abd"),
    )


def test_an_inbox_handler_that_commits_behind_the_framework_loses_no_message(consumer, store, database):
    consumer.batch(store, "abc", lambda name: name == "b" and (store.driver_connection().commit(), fail()))
    assert kinds(consumer.batch(store, "abc")) == ["Duplicate", "Done", "Done"]
