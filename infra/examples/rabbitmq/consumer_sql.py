"""The same where the tables are in the database of the keys' home: record and effect in one transaction, so exactly once.

python consumer_sql.py amqp://guest:guest@localhost "host=… dbname=dedup user=…"
"""

import json
import sys

import psycopg
from dedup_client import Advice, Check, First, fingerprint, sql
from psycopg_pool import ConnectionPool

import database
from consumer import WORKERS, consume


def charge(connection, order):
    connection.execute("INSERT INTO shop.charges (id, amount) VALUES (%s, %s)", (order["id"], order["amount"]))


def in_one_transaction(pool):
    def handle(body):
        order = json.loads(body)
        check = Check(order["id"], group="billing", fingerprint=fingerprint(order["amount"]))
        effect = database.Effect(charge)
        try:
            with pool.connection() as connection:
                decision = sql.run_once(connection, "payments", check, lambda: effect(connection, order))
        except psycopg.Error as error:
            return database.advise(error, pool.conninfo, effect.started)
        return Advice.ACK if isinstance(decision, First) else decision.advice

    return handle


def main(url, home):
    with ConnectionPool(home, min_size=1, max_size=WORKERS, timeout=database.WAIT_S, reconnect_timeout=database.RECONNECT_S) as pool:
        consume(url, in_one_transaction(pool))


if __name__ == "__main__":
    main(*sys.argv[1:])
