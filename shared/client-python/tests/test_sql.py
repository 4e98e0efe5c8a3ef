"""Asking in the transaction that has the effect, in a home's database."""

from __future__ import annotations

import asyncio
from typing import Any

import psycopg
import pytest
from conftest import Demo

from dedup_client import Check, Client, Duplicate, First, Grant, Mismatch, StoredResult, sql


def entries(connection: psycopg.Connection[Any], key: str) -> int:
    row = connection.execute("SELECT count(*) FROM shop.ledger WHERE key = %s", [key]).fetchone()
    connection.commit()
    assert row
    return int(row[0])


def test_effect_and_record_appear_together(demo: Demo, client: Client, connection: psycopg.Connection[Any]) -> None:
    """Seen to fail with the question in a transaction of its own."""
    key = demo.key()

    def enter() -> None:
        connection.execute("INSERT INTO shop.ledger VALUES (%s)", [key])

    def crash() -> None:
        enter()
        raise OSError("dies here")

    with pytest.raises(OSError, match="dies here"):
        sql.run_once(connection, "payments", key, crash)
    assert entries(connection, key) == 0
    assert isinstance(sql.run_once(connection, "payments", Check(key, fingerprint="a", window_ms=60_000), enter), First)
    assert isinstance(sql.run_once(connection, "payments", key, enter), Duplicate)
    assert isinstance(sql.run_once(connection, "payments", Check(key, fingerprint="b"), enter), Mismatch)
    assert entries(connection, key) == 1
    # By REST it is the same record.
    assert isinstance(client.check("payments", key), Duplicate)


def test_many_keys_and_the_end_of_a_claim(demo: Demo, client: Client, connection: psycopg.Connection[Any]) -> None:
    """Seen to fail with `of_index` counted from 1."""
    one, two = demo.key(), demo.key()
    first, other, again = sql.check_many(connection, "payments", [one, two, one])
    assert isinstance(first, First)
    assert isinstance(other, First)
    assert isinstance(again, Duplicate)
    assert again.of_index == 0
    grant = client.claim("payments", key := demo.key())
    assert isinstance(grant, Grant)
    result = StoredResult(b"\xff", "image/x", 201, {"location": "/1"})
    assert not sql.complete(connection, grant.claim_token, result).replayed
    connection.commit()
    again = sql.check(connection, "payments", key)
    assert isinstance(again, Duplicate)
    assert again.result == result


def test_what_would_lose_a_message_is_refused(demo: Demo, connection: psycopg.Connection[Any]) -> None:
    """Seen to fail with either check left out."""
    connection.execute("SELECT 1")
    with pytest.raises(psycopg.ProgrammingError, match="already open"):
        sql.run_once(connection, "payments", demo.key(), lambda: None)
    connection.rollback()
    connection.autocommit = True
    with pytest.raises(psycopg.ProgrammingError, match="autocommit"):
        sql.check(connection, "payments", demo.key())
    assert isinstance(sql.run_once(connection, "payments", demo.key(), lambda: None), First)


def test_a_busy_key_is_asked_for_again(demo: Demo, connection: psycopg.Connection[Any]) -> None:
    """Seen to fail with one try."""

    async def steps() -> None:
        async with await psycopg.AsyncConnection.connect(demo.dsn) as other:

            async def effect() -> None:
                await other.execute("INSERT INTO shop.ledger VALUES (%s)", [key])

            assert isinstance(sql.check(connection, "payments", key), First)
            waiting = asyncio.create_task(sql.run_once_async(other, "payments", key, effect))
            await asyncio.sleep(0.2)
            assert not waiting.done()
            connection.rollback()
            assert isinstance(await waiting, First)

    key = demo.key()
    asyncio.run(steps())
    assert entries(connection, key) == 1


def test_an_effect_that_did_not_happen_is_not_recorded(demo, client, connection):
    async def deferred():
        pass

    def swallow_error():
        with pytest.raises(psycopg.errors.DivisionByZero):
            connection.execute("SELECT 1 / 0")

    async def lazy():
        return map(print, [1])

    async def run_async():
        async with await psycopg.AsyncConnection.connect(demo.dsn) as other:
            await sql.run_once_async(other, "payments", key, lazy)

    key = demo.key()
    with pytest.raises(TypeError, match="unfinished"):
        sql.run_once(connection, "payments", key, deferred)
    with pytest.raises(TypeError, match="unfinished"):
        asyncio.run(run_async())
    with pytest.raises(psycopg.errors.InFailedSqlTransaction):
        sql.run_once(connection, "payments", key, swallow_error)
    assert isinstance(sql.run_once(connection, "payments", key, lambda: connection.execute("SELECT 1")), First)


def test_an_effect_that_has_started_is_not_retried(demo, connection):
    def effect():
        mails.append("sent")
        connection.execute("DO $$BEGIN RAISE deadlock_detected; END$$")

    mails = []
    with pytest.raises(psycopg.errors.DeadlockDetected):
        sql.run_once(connection, "payments", demo.key(), effect)
    assert mails == ["sent"]
