"""The tables of one shop deployment, on Postgres or MySQL."""

from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

import psycopg
import pymysql
from testkit import AppPostgres, Dedup, MySql

from . import EXAMPLE, REPOSITORY

INBOX = REPOSITORY / "shared/spring-boot-starter/src/main/resources/dedup/inbox"
# Leaves out the two rows that describe the table.
KEY_ROWS = f"FROM dedup_inbox WHERE prune_at_ms < {2**63 - 1}"
ACCOUNTS = [f"account-{number}" for number in range(1, 17)]


class Database(ABC):
    """`settings` holds the Spring properties that connect a consumer to these tables."""

    settings: dict[str, str]
    _shop_schema: Path
    _inbox_schema: Path
    _connection: Any = None

    @abstractmethod
    def _connect(self) -> Any: ...

    @abstractmethod
    def has_lock_wait(self, table: str) -> bool:
        """Returns whether a statement on the table is waiting for another transaction."""

    def query(self, sql: str) -> list[Any]:
        self._connection = self._connection or self._connect()
        with self._connection.cursor() as cursor:
            cursor.execute(sql)
            return list(cursor.fetchall()) if cursor.description else []

    def disconnect(self) -> None:
        """Closes the connection. The next query opens a new one."""
        if self._connection:
            self._connection.close()
            self._connection = None

    def create_shop(self) -> None:
        self._run_script(self._shop_schema)
        self.query("INSERT INTO accounts VALUES " + ", ".join(f"('{a}', 0)" for a in ACCOUNTS[1:]))

    def create_inbox(self) -> None:
        self._run_script(self._inbox_schema)

    def _run_script(self, file: Path) -> None:
        for statement in file.read_text().split(";\n")[:-1]:
            self.query(statement)


class PostgresDatabase(Database):
    """A new schema, owned by the application's login."""

    _shop_schema = EXAMPLE / "schema-postgres.sql"
    _inbox_schema = INBOX / "postgresql/R__dedup_inbox.sql"

    def __init__(self, server: Dedup | AppPostgres, schema: str) -> None:
        self._server = server
        self._schema = schema
        self.query(f"CREATE SCHEMA {schema}")
        self.settings = _settings(server, f"?currentSchema={schema}&ApplicationName={schema}")

    def _connect(self) -> Any:
        return psycopg.connect(
            self._server.jdbc_url.removeprefix("jdbc:"),
            user=self._server.user,
            password=self._server.password,
            autocommit=True,
            options=f"-c search_path={self._schema}",
        )

    def has_lock_wait(self, table: str) -> bool:
        waiting = self.query(
            "SELECT query FROM pg_stat_activity"
            f" WHERE application_name = '{self._schema}' AND wait_event_type = 'Lock'"
        )
        return any(table in statement for (statement,) in waiting)


class MySqlDatabase(Database):
    """A new database, named after the server's own and `suffix`."""

    _shop_schema = EXAMPLE / "schema-mysql.sql"
    _inbox_schema = INBOX / "mysql/R__dedup_inbox.sql"

    def __init__(self, server: MySql, suffix: str) -> None:
        self._server = server
        self._name = server.database
        self.query(f"CREATE DATABASE {self._name}_{suffix}")
        self.disconnect()
        self._name += f"_{suffix}"
        # Without TLS, like the Postgres servers. The handshakes would slow every worker's start.
        self.settings = _settings(
            server, f"_{suffix}?sslMode=DISABLED&allowPublicKeyRetrieval=true"
        )

    def _connect(self) -> Any:
        return pymysql.connect(
            host="127.0.0.1",
            port=self._server.port,
            user=self._server.user,
            password=self._server.password,
            database=self._name,
            autocommit=True,
        )

    def has_lock_wait(self, table: str) -> bool:
        # The application's login cannot see locks, but no other statement takes seconds.
        slow = self.query(
            "SELECT info FROM information_schema.processlist"
            " WHERE db = database() AND info IS NOT NULL AND time >= 1"
        )
        return any(table in statement for (statement,) in slow)


def create_database(server: Dedup | AppPostgres | MySql, name: str) -> Database:
    if isinstance(server, MySql):
        return MySqlDatabase(server, name)
    return PostgresDatabase(server, name)


def _settings(server: Dedup | AppPostgres | MySql, url_suffix: str) -> dict[str, str]:
    return {
        "spring.datasource.url": server.jdbc_url + url_suffix,
        "spring.datasource.username": server.user,
        "spring.datasource.password": server.password,
    }
