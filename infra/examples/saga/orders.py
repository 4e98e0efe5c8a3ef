"""The services for orders and for stock, with their tables in the home of `eu` and their messages on RabbitMQ.

PYTHONPATH=../rabbitmq python orders.py orders amqp://guest:guest@localhost "host=… dbname=dedup user=…"
"""

import json
import sys

import psycopg
from dedup_client import Advice, First, sql
from psycopg.types.json import Jsonb
from psycopg_pool import ConnectionPool

import consumer
import database

HOMES = {"orders": "eu", "stock": "eu", "payments": "us"}


class TooEarlyError(Exception):
    """The message overtook another one. It is held, which does not count as a failure."""


def tell(db, service, event, step):
    """Sent if this transaction commits, by relay.py. The id is made of what happened, so a repeat has the same."""
    body = event | {"id": f"{HOMES[service]}:{event['order']}/{step}", "step": step}
    db.execute("INSERT INTO shop.outbox (service, body) VALUES (%s, %s)", (service, Jsonb(body)))


def orders(db, event):
    order = event["order"]
    match event["step"]:
        case "place":
            db.execute("INSERT INTO shop.orders (id) VALUES (%s)", (order,))
            tell(db, "payments", event, "pay")
        case "cancel":
            # Once it is paid that is too late.
            if not db.execute("UPDATE shop.orders SET cancelled = state = 'placed' WHERE id = %s", (order,)).rowcount:
                raise TooEarlyError(order)
        case "paid":
            [cancelled] = db.execute("UPDATE shop.orders SET state = 'paid' WHERE id = %s RETURNING cancelled", (order,)).fetchone()
            tell(db, *(("payments", event, "refund") if cancelled else ("stock", event, "pick")))
        case "sold-out":
            tell(db, "payments", event, "refund")
        case "refused" | "refunded" | "shipped" as state:
            db.execute("UPDATE shop.orders SET state = %s WHERE id = %s", (state, order))


def stock(db, event):
    picked = db.execute("UPDATE shop.stock SET pieces = pieces - 1 WHERE item = %s AND pieces > 0", (event["item"],)).rowcount
    tell(db, "orders", event, "shipped" if picked else "sold-out")


def main(service, url, home):
    react = {"orders": orders, "stock": stock}[service]
    with ConnectionPool(
        home, min_size=1, max_size=consumer.WORKERS, timeout=database.WAIT_S, reconnect_timeout=database.RECONNECT_S
    ) as pool:

        def handle(body):
            event = json.loads(body)
            effect = database.Effect(react)
            try:
                with pool.connection() as db:
                    decision = sql.run_once(db, f"saga-{service}", event["id"], lambda: effect(db, event))
            except TooEarlyError:
                return Advice.HOLD
            except psycopg.Error as error:
                return database.advise(error, home, effect.started)
            return Advice.ACK if isinstance(decision, First) else decision.advice

        consumer.QUEUE = service
        consumer.consume(url, handle)


if __name__ == "__main__":
    main(*sys.argv[1:])
