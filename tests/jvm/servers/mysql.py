"""A MySQL-compatible server: MariaDB, or the `mysqld` that the variable MYSQLD names."""

import os
import secrets
import socket
import subprocess
from contextlib import ExitStack

from .host import free_port
from .process import Process, find_program
from .server import Server


class MySql(Server):
    """`user` has all privileges on `database`, and on any other whose name starts with it."""

    database = "app"
    user = "app"

    def __init__(self) -> None:
        self.port = free_port()
        self.password = secrets.token_hex(16)
        self.jdbc_url = f"jdbc:mysql://127.0.0.1:{self.port}/{self.database}"

    def _prepare(self, cleanup: ExitStack) -> Process:
        mysqld = find_program(os.environ.get("MYSQLD", "mariadbd"))
        version = subprocess.check_output([mysqld, "--version"], text=True, timeout=60)
        common = [
            "--no-defaults",
            f"--datadir={self.directory}/data",
            f"--tmpdir={self.directory}",
            "--innodb-buffer-pool-size=64M",
        ]
        if os.getuid() == 0:
            # Switching users would clear the parent-death signal.
            common.append("--user=root")
        if "MariaDB" in version:
            common.append("--innodb-log-file-size=16M")
            install = [find_program("mariadb-install-db"), *common, "--skip-test-db", "--force"]
        else:
            common += ["--mysqlx=OFF", "--skip-log-bin"]
            install = [mysqld, *common, "--initialize"]
        Process(install, self.directory / "install.log").run()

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
