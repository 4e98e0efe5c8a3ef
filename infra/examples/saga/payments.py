"""The service for payments, with its ledger in the home of `us` and its messages on NATS.

PYTHONPATH=../nats python payments.py nats://localhost "host=… dbname=dedup user=…"
"""

import asyncio
import json
import sys

import psycopg
from dedup_client import Advice, First, sql
from psycopg.types.json import Jsonb
from psycopg_pool import AsyncConnectionPool

import consumer
import database


async def move(db, event, payer, payee):
    """Two entries that cancel each other out, or none."""
    amount = event["price"]
    # Locking in a fixed order keeps a payment and a refund from deadlocking.
    await db.execute("SELECT FROM shop.accounts WHERE name IN (%s, %s) ORDER BY name FOR NO KEY UPDATE", (payer, payee))
    taken = await db.execute("UPDATE shop.accounts SET balance = balance - %s WHERE name = %s AND balance >= %s", (amount, payer, amount))
    if not taken.rowcount:
        return False
    await db.execute("UPDATE shop.accounts SET balance = balance + %s WHERE name = %s", (amount, payee))
    entries = "INSERT INTO shop.ledger (order_id, account, amount) VALUES (%s, %s, %s), (%s, %s, %s)"
    await db.execute(entries, (event["order"], payer, -amount, event["order"], payee, amount))
    return True


async def payments(db, event):
    if event["step"] == "refund":
        await move(db, event, "shop", event["customer"])
        answer = "refunded"
    else:
        answer = "paid" if await move(db, event, event["customer"], "shop") else "refused"
    body = event | {"id": f"eu:{event['order']}/{answer}", "step": answer}
    await db.execute("INSERT INTO shop.outbox (service, body) VALUES ('orders', %s)", (Jsonb(body),))


async def main(url, home):
    async with AsyncConnectionPool(
        home, min_size=1, max_size=consumer.WORKERS, open=False, timeout=database.WAIT_S, reconnect_timeout=database.RECONNECT_S
    ) as pool:

        async def handle(body):
            event = json.loads(body)
            effect = database.Effect(payments)
            try:
                async with pool.connection() as db:
                    decision = await sql.run_once_async(db, "saga-payments", event["id"], lambda: effect(db, event))
            except psycopg.Error as error:
                return await asyncio.to_thread(database.advise, error, home, effect.started)
            return Advice.ACK if isinstance(decision, First) else decision.advice

        consumer.STREAM = "payments"
        await consumer.consume(url, handle)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
