"""The same where the tables are in the database of the keys' home: record and effect in one transaction, so exactly once.

python consumer_sql.py nats://localhost "host=… dbname=dedup user=…"
"""

import asyncio
import json
import sys

import psycopg
from dedup_client import Advice, Check, First, fingerprint, sql
from psycopg_pool import AsyncConnectionPool

import database
from consumer import WORKERS, consume


async def charge(connection, order):
    await connection.execute("INSERT INTO shop.charges (id, amount) VALUES (%s, %s)", (order["id"], order["amount"]))


def in_one_transaction(pool):
    async def handle(body):
        order = json.loads(body)
        check = Check(order["id"], group="billing", fingerprint=fingerprint(order["amount"]))
        effect = database.Effect(charge)
        try:
            async with pool.connection() as connection:
                decision = await sql.run_once_async(connection, "payments", check, lambda: effect(connection, order))
        except psycopg.Error as error:
            return await asyncio.to_thread(database.advise, error, pool.conninfo, effect.started)
        return Advice.ACK if isinstance(decision, First) else decision.advice

    return handle


async def main(url, home):
    async with AsyncConnectionPool(
        home, min_size=1, max_size=WORKERS, open=False, timeout=database.WAIT_S, reconnect_timeout=database.RECONNECT_S
    ) as pool:
        await consume(url, in_one_transaction(pool))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
