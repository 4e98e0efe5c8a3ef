"""A Postgres server on loopback, with a certificate from a private CA."""

import glob
import os
import shutil
import signal
import subprocess
from pathlib import Path

from certificates import Authority
from processes import Process, free_port, run


def programs():
    if directory := os.environ.get("DEDUP_POSTGRES_BIN"):
        return Path(directory)
    initdb = max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=shutil.which("initdb"))
    return Path(initdb).parent


class Postgres:
    def __init__(self, directory, stack):
        self.directory, self.port = directory / "postgres", free_port()
        self.authority = Authority(directory / "postgres-ca")
        # Postgres refuses to run as root.
        user = 65534 if os.getuid() == 0 else None
        self.directory.mkdir(mode=0o700)
        certificate, key = self.authority.issue("db.test")
        files = {"cert": certificate, "key": key, "ca": self.authority.certificate}
        options = ["--ssl=on", "--listen_addresses=127.0.0.1", f"--port={self.port}"]
        options += [f"--unix_socket_directories={self.directory}"]
        for name, file in files.items():
            options.append(f"--ssl_{name}_file={shutil.copy(file, self.directory / name)}")
        if user:
            for path in [self.directory, *self.directory.iterdir()]:
                os.chown(path, user, user)

        log, data = directory / "postgres.log", self.directory / "data"
        initdb = [programs() / "initdb", "--no-sync", "--username=postgres", data]
        Process(log, *initdb, user=user, cwd=self.directory).finish()
        self._write_rules("host all all 127.0.0.1/32 scram-sha-256")
        server = stack.enter_context(
            Process(log, programs() / "postgres", "-D", data, *options, user=user)
        )
        stack.callback(server.child.wait)
        stack.callback(server.child.send_signal, signal.SIGQUIT)
        self.address = [f"--host={self.directory}", f"--port={self.port}", "--username=postgres"]
        is_ready = [programs() / "pg_isready", "--quiet", *self.address]
        server.wait_until(lambda: subprocess.run(is_ready).returncode == 0)

    def psql(self, *arguments):
        return run(
            programs() / "psql", "--no-psqlrc", "--dbname=postgres", *self.address, *arguments
        )

    def _write_rules(self, rule):
        (self.directory / "data/pg_hba.conf").write_text(f"local all all trust\n{rule}\n")

    def require_client_certificates(self):
        """From now on, each login needs TLS and a certificate with its own name."""
        self._write_rules("hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-full")
        self.psql("--command=SELECT pg_reload_conf()")
