"""Checks that the inbox table rejects duplicates and takes part in transactions."""

import secrets
from contextlib import suppress

from .._transactions.statements import MYSQL_DIALECTS
from .database import Connection, Database, Rollback, Source
from .table import IDENTITY, Row, Table, misconfigured, now_ms, unusable


def check_once(database: Database) -> None:
    source = database.source
    if source.state.is_checked:
        return
    if source.dialect in MYSQL_DIALECTS and database.in_transaction():
        # InnoDB would keep the probe's locks until the caller's transaction ends.
        check_separately(source)
    elif database.has_before_commit_listeners() and not database.in_transaction() and not source.is_in_memory:
        # They must not see the probe's commits.
        check_separately(source)
    else:
        _probe(database, source.dialect)
    source.state.is_checked = True


def check_separately(source: Source) -> None:
    source.run_separately(lambda connection: _probe(connection, source.dialect))


def _probe(connection: Connection, dialect: str) -> None:
    table = Table(connection, dialect)
    row = Row(secrets.token_bytes(16), 0, 0, None, now_ms() + 3_600_000)
    with suppress(Rollback), connection.atomic():
        if (table.insert([row]), table.insert([row])) != (1, 0) or not table.mark_applied(row, b"{}"):
            raise unusable("its primary key must be key_id, a binary column of 16 bytes")
        table.delete([row.key_id])
        table.insert([row])
        raise Rollback
    with connection.atomic():
        found = table.read([row.key_id, IDENTITY])
    with connection.atomic():
        if survived := row.key_id in found:
            table.delete([row.key_id])
        elif not found:
            # Every backup from now on has the identity that receipts refer to.
            table.insert_identity()
    if survived:
        raise misconfigured("a rollback does not undo writes to dedup_inbox; turn off the driver's autocommit, and use InnoDB on MySQL")
