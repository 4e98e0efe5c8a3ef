"""The tables of one shop deployment, on Postgres or MySQL."""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import psycopg
import pymysql

from servers import Dedup, MySql

from . import EXAMPLE

ACCOUNTS = [f"account-{number}" for number in range(1, 9)]


class Database(ABC):
    """`settings` holds the Spring properties that connect a consumer to these tables."""

    settings: dict[str, str]
    _connection: Any = None

    @abstractmethod
    def _connect(self) -> Any: ...

    @abstractmethod
    def has_blocked_update(self) -> bool:
        """Returns whether a consumer is waiting for `locked_accounts`."""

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

    @contextmanager
    def locked_accounts(self) -> Iterator[None]:
        with closing(self._connect()) as connection, connection.cursor() as cursor:
            cursor.execute("BEGIN")
            cursor.execute("SELECT id FROM accounts FOR UPDATE")
            yield

    def _create_tables(self, schema_file: str) -> None:
        self.query("DROP TABLE IF EXISTS orders, ledger, accounts")
        for statement in (EXAMPLE / schema_file).read_text().split(";")[:-1]:
            self.query(statement)
        for account in ACCOUNTS[1:]:
            self.query(f"INSERT INTO accounts VALUES ('{account}', 0)")


class PostgresDatabase(Database):
    """A schema in dedup's own database, owned by the application's login."""

    def __init__(self, dedup: Dedup, schema: str) -> None:
        self._dsn = dedup.dsn
        self._schema = schema
        self.query(f"CREATE SCHEMA {schema}")
        self._create_tables("schema-postgres.sql")
        self.settings = {
            "spring.datasource.url": dedup.jdbc_url,
            "spring.datasource.username": dedup.user,
            "spring.datasource.password": dedup.password,
            "spring.datasource.hikari.schema": schema,
        }

    def _connect(self) -> Any:
        return psycopg.connect(self._dsn, autocommit=True, options=f"-c search_path={self._schema}")

    def has_blocked_update(self) -> bool:
        return bool(
            self.query(
                "SELECT 1 FROM pg_locks JOIN pg_stat_activity USING (pid)"
                " WHERE relation = 'accounts'::regclass AND wait_event_type = 'Lock'"
            )
        )


class MySqlDatabase(Database):
    def __init__(self, mysql: MySql) -> None:
        self._mysql = mysql
        self._create_tables("schema-mysql.sql")
        self.settings = {
            "MYSQL_JDBC_URL": mysql.jdbc_url,
            "MYSQL_USER": mysql.user,
            "MYSQL_PASSWORD": mysql.password,
        }

    def _connect(self) -> Any:
        return pymysql.connect(
            host="127.0.0.1",
            port=self._mysql.port,
            user=self._mysql.user,
            password=self._mysql.password,
            database=self._mysql.database,
            autocommit=True,
        )

    def has_blocked_update(self) -> bool:
        sessions = self.query("SHOW FULL PROCESSLIST")
        return any(str(cell).startswith("UPDATE accounts") for row in sessions for cell in row)
