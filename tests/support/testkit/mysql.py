"""The MySQL server that MYSQLD names. `mysql_install` in tests/support/lib.sh sets it."""

import os
import secrets
import shutil
import socket
from contextlib import ExitStack

from .ports import free_port
from .process import Process
from .server import Server


class MySql(Server):
    """`user` has all privileges on `database`, and on any other whose name starts with it."""

    database = "app"
    user = "app"

    def __init__(self, cache_mb: int = 64) -> None:
        self._cache_mb = cache_mb
        self.port = free_port()
        self.password = secrets.token_hex(16)
        self.jdbc_url = f"jdbc:mysql://127.0.0.1:{self.port}/{self.database}"

    def _prepare(self, cleanup: ExitStack) -> Process:
        mysqld = shutil.which(os.environ.get("MYSQLD", ""))
        if not mysqld:
            raise FileNotFoundError("set MYSQLD to MySQL's mysqld, or call mysql_install")
        common = [
            "--no-defaults",
            f"--datadir={self.directory}/data",
            f"--tmpdir={self.directory}",
            f"--innodb-buffer-pool-size={self._cache_mb}M",
            "--skip-log-bin",
        ]
        if os.getuid() == 0:
            # Switching users would clear the parent-death signal.
            common.append("--user=root")
        Process([mysqld, *common, "--initialize"], self.directory / "install.log").run()

        account = f"'{self.user}'@'127.0.0.1'"
        init = self.directory / "init.sql"
        init.write_text(
            f"CREATE DATABASE IF NOT EXISTS {self.database} CHARACTER SET utf8mb4;\n"
            f"CREATE USER IF NOT EXISTS {account} IDENTIFIED BY '{self.password}';\n"
            f"GRANT ALL ON `{self.database}%`.* TO {account};\n"
        )
        options = [
            "--bind-address=127.0.0.1",
            f"--port={self.port}",
            f"--socket={self.directory}/mysql.sock",
            f"--init-file={init}",
            "--loose-mysqlx=OFF",
            "--skip-name-resolve",
            "--performance-schema=OFF",
        ]
        return Process([mysqld, *common, *options], self.directory / "mysqld.log")

    def _is_ready(self) -> bool:
        # The port opens early, but the server sends its greeting only after it has run init.sql.
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=5) as connection:
                return bool(connection.recv(1))
        except OSError:
            return False
