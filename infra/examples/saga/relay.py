"""Publishes the messages for one service from a home's outbox table.

PYTHONPATH=../nats python relay.py payments nats://localhost "host=… dbname=dedup user=…"
"""

import asyncio
import inspect
import logging
import sys
import time

import psycopg

import consumer
import database
import producer

TAKE = """
    DELETE FROM shop.outbox WHERE n IN (SELECT n FROM shop.outbox WHERE service = %s ORDER BY n LIMIT 100 FOR UPDATE SKIP LOCKED)
    RETURNING body
"""


def forward(service, url, home):
    with psycopg.connect(home) as db:
        while True:
            with db.transaction():
                events = [body for [body] in db.execute(TAKE, (service,))]
                # The delete commits only after the send, so a crash in between resends the messages with the same ids.
                if events:
                    sent = producer.send(url, events)
                    if inspect.iscoroutine(sent):
                        asyncio.run(sent)
            if not events:
                time.sleep(0.05)


def main(service, url, home):
    consumer.QUEUE = consumer.STREAM = service
    while True:
        try:
            forward(service, url, home)
        except Exception as error:
            if not (database.is_outage(error) or consumer.is_outage(error)):
                raise
            logging.warning("reconnecting: %r", error)
            time.sleep(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
