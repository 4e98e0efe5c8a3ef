#!/usr/bin/python3
"""A ledger that applies each message exactly once by checking its key in the same transaction.

Messages ("add 100 to account 7") come from a local list that delivers each again and again until it is acknowledged, in any order,
sometimes twice at once. Workers crash at random points: before, between and after the statements, in the middle of the commit, after it.
At the end every message must be in the ledger once and the balance must be their sum.

    apt-get install python3-psycopg2
    ./ledger.py --dsn "host=... dbname=dedup user=billing_app password=..." --schema billing --topic payments

--two-transactions does what one must not do: it asks in one transaction and writes in another. Messages are lost then, and that is shown.
The exit code is 0 if the books are right.
"""

import argparse
import os
import random
import re
import signal
import socket
import sys
import time
import uuid

try:
    import psycopg2
except ImportError:
    sys.exit("psycopg2 is missing: apt-get install python3-psycopg2, and run this with /usr/bin/python3")

AMOUNT = 100
CRASHED, HELD = 9, 2
# SQLSTATE prefixes that hold the message: a lost connection, a standby, contention, overload, a shutdown, an unconfirmed primary,
# a key in progress or in doubt. Any other error stops the run.
TEMPORARY = ("08", "25006", "40", "53", "55P03", "57", "DD003", "DD014", "DD017")


def handle(connection, message, topic, step):
    """The consumer. This is all there is to it: ask and write in one transaction, then commit; only then acknowledge."""
    key, account = message
    with connection.cursor() as cursor:
        step("begin")
        cursor.execute("SELECT dedup.is_first(%s, %s)", (topic, key))
        first = cursor.fetchone()[0]
        step("asked")
        if first:
            cursor.execute("INSERT INTO ledger_entries (message, account, amount) VALUES (%s, %s, %s)", (key, account, AMOUNT))
            step("entered")
            cursor.execute("UPDATE ledger_accounts SET balance = balance + %s WHERE account = %s", (AMOUNT, account))
            step("added")
    connection.commit()
    step("committed")


def handle_wrongly(connection, message, topic, step):
    """What --two-transactions shows: a crash between the two commits loses the message, since it is 'duplicate' from then on."""
    key, account = message
    with connection.cursor() as cursor:
        step("begin")
        cursor.execute("SELECT dedup.is_first(%s, %s)", (topic, key))
        first = cursor.fetchone()[0]
        connection.commit()
        step("asked")
        if first:
            cursor.execute("INSERT INTO ledger_entries (message, account, amount) VALUES (%s, %s, %s)", (key, account, AMOUNT))
            step("entered")
            cursor.execute("UPDATE ledger_accounts SET balance = balance + %s WHERE account = %s", (AMOUNT, account))
            step("added")
    connection.commit()
    step("committed")


def connect(args):
    return psycopg2.connect(args.dsn, options=f"-csearch_path={args.schema}", application_name="ledger")


def is_temporary(error):
    if error.pgcode:
        return error.pgcode.startswith(TEMPORARY)
    # A lost connection has no SQLSTATE, and neither has a rejected login.
    return not re.search("authentication failed|does not exist|pg_hba.conf|permission denied|not permitted", str(error))


def work(args, message, crash):
    """One delivery in a process of its own. Exit code 0 is the acknowledgement."""
    kind, where = crash

    def step(name):
        if name != where:
            return
        if kind == "exit":
            os._exit(CRASHED)
        # The network goes away; the next statement, or the commit, fails.
        socket.socket(fileno=os.dup(connection.fileno())).shutdown(socket.SHUT_RDWR)

    try:
        connection = connect(args)
        if kind == "kill":
            # At any moment, also inside the commit: the default action of the alarm ends the process.
            signal.setitimer(signal.ITIMER_REAL, where)
        (handle_wrongly if args.two_transactions else handle)(connection, message, args.topic, step)
    except psycopg2.Error as error:
        if not is_temporary(error):
            print(f"stopping: {error}", file=sys.stderr, flush=True)
            os._exit(1)
        os._exit(CRASHED if kind == "cut" and not error.pgcode else HELD)
    os._exit(0)


def random_crash(dice):
    kind = dice.choice(["exit", "cut", "kill"])
    if kind == "kill":
        return kind, dice.uniform(0.0001, 0.006)
    return kind, dice.choice(["begin", "asked", "entered", "added", "committed"])


def run(args):
    dice = random.Random(args.seed)
    with connect(args) as connection, connection.cursor() as cursor:
        cursor.execute("DROP TABLE IF EXISTS ledger_entries, ledger_accounts")
        # No unique key on the message: nothing but dedup keeps an entry from being written twice.
        cursor.execute("CREATE TABLE ledger_entries (message text NOT NULL, account int NOT NULL, amount int NOT NULL)")
        cursor.execute("CREATE TABLE ledger_accounts (account int PRIMARY KEY, balance int NOT NULL)")
        cursor.execute("INSERT INTO ledger_accounts SELECT n, 0 FROM generate_series(0, 4) n")
    connection.close()

    name = uuid.uuid4().hex[:8]
    messages = [(f"{args.prefix}:ledger-{name}/{n}", n % 5) for n in range(args.messages)]
    unacknowledged = set(messages)
    crashes = deliveries = 0
    workers = {}
    while unacknowledged or crashes < args.crashes or workers:
        while len(workers) < args.workers and (unacknowledged or crashes < args.crashes):
            # Mostly what is not acknowledged; a broker may also deliver what was.
            pool = sorted(unacknowledged) if unacknowledged and dice.random() < 0.9 else messages
            message = dice.choice(pool)
            crash = random_crash(dice) if crashes < args.crashes and dice.random() < 0.7 else (None, None)
            deliveries += 1
            pid = os.fork()
            if pid == 0:
                work(args, message, crash)
            workers[pid] = message
        pid, status = os.wait()
        message = workers.pop(pid)
        code = os.waitstatus_to_exitcode(status)
        if code == 0:
            unacknowledged.discard(message)
        elif code == HELD:
            time.sleep(0.01)
        elif code == CRASHED or code == -signal.SIGALRM:
            crashes += 1
        else:
            sys.exit(f"a worker exited unexpectedly with code {code}")

    with connect(args) as connection, connection.cursor() as cursor:
        # Sessions of killed workers may still be committing what they were told to.
        cursor.execute("LOCK TABLE ledger_entries, ledger_accounts IN SHARE MODE")
        cursor.execute("SELECT message, count(*) FROM ledger_entries GROUP BY message")
        entries = dict(cursor.fetchall())
        cursor.execute("SELECT sum(balance) FROM ledger_accounts")
        balance = cursor.fetchone()[0]
        cursor.execute("DROP TABLE ledger_entries, ledger_accounts")
    lost = sum(1 for key, _ in messages if key not in entries)
    doubled = sum(1 for count in entries.values() if count > 1)
    expected = AMOUNT * len(messages)
    print(f"messages {len(messages)} deliveries {deliveries} crashes {crashes} lost {lost} doubled {doubled} balance {balance} expected {expected}")
    right = lost == 0 and doubled == 0 and balance == expected
    print("every message took effect exactly once" if right else "FAIL: messages were lost or applied twice")
    return 0 if right else 1


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--dsn", required=True, help="a login with the role dedup_app, in the home's database")
    parser.add_argument("--schema", required=True, help="schema where that login may create tables")
    parser.add_argument("--topic", required=True, help="a topic that exists")
    parser.add_argument("--prefix", default="eu", help="one of the home's key prefixes (eu)")
    parser.add_argument("--messages", type=int, default=60)
    parser.add_argument("--crashes", type=int, default=200, help="minimum number of crashes to inject")
    parser.add_argument("--workers", type=int, default=4)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--two-transactions", action="store_true", help="check and write in separate transactions, which loses messages")
    sys.exit(run(parser.parse_args()))


if __name__ == "__main__":
    main()
