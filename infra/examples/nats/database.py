"""Tells database outages and configuration errors from the failures of one message. Only the latter may dead-letter it."""

import logging
import re

import psycopg
from dedup_client import Advice
from psycopg_pool import PoolTimeout

# The pool's defaults would block a handler for 30 seconds, and back off for minutes after a long outage.
WAIT_S = 3
RECONNECT_S = 10

# SQLSTATE prefixes: a lost connection, a standby, contention, overload, a shutdown, unreadable storage, an unconfirmed primary.
TEMPORARY = ("08", "25006", "40", "53", "55P03", "57", "58", "XX001", "DD003")
# A missing schema, privilege, column or table, a syntax error, an epoch to raise, an unknown topic, a bad argument, another home.
MISCONFIGURED = ("3F000", "42501", "42703", "42P01", "42601", "DD002", "DD010", "DD011", "DD012")
# A failed login has no SQLSTATE in libpq.
LOGIN_REJECTED = re.compile("authentication failed|no password|does not exist|pg_hba.conf|permission denied|not permitted")
# The arguments that come from the message.
MESSAGE_FIELDS = ("key", "fingerprint", "sent_at")


class Effect:
    """Wraps the work of one message, and remembers whether it has started."""

    def __init__(self, work):
        self.work, self.started = work, False

    def __call__(self, *args):
        self.started = True
        return self.work(*args)


def is_outage(error: Exception) -> bool:
    if isinstance(error, psycopg.Error) and error.sqlstate:
        return error.sqlstate.startswith(TEMPORARY)
    return isinstance(error, psycopg.OperationalError) and not LOGIN_REJECTED.search(str(error))


def advise(error: psycopg.Error, dsn: str, started: bool = False) -> Advice:
    """Returns what to tell the broker after a failed transaction. Raises the error if it counts as a failure of the message."""
    if started:
        # One message can cause a deadlock or a timeout every time. A real outage costs one failure: later tries fail in the check.
        raise error
    if isinstance(error, PoolTimeout):
        return diagnose(dsn)
    if is_outage(error):
        advice = Advice.HOLD
    elif error.sqlstate in ("DD011", "DD018") and (isinstance(error, ValueError) or error.diag.column_name in MESSAGE_FIELDS):
        advice = Advice.DEAD_LETTER
    elif error.sqlstate in MISCONFIGURED:
        advice = Advice.STOP
    else:
        raise error
    logging.warning("%s: %s", advice.name, error)
    return advice


def diagnose(dsn: str) -> Advice:
    """The pool does not say why it has no connection, so this tries to log in."""
    try:
        psycopg.connect(dsn, connect_timeout=WAIT_S).close()
    except psycopg.Error as error:
        logging.warning("cannot connect: %s", error)
        return Advice.HOLD if is_outage(error) else Advice.STOP
    return Advice.HOLD
