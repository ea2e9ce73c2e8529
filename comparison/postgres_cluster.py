"""A PostgreSQL primary with standbys, for the benchmarks `postgres`, `wholesale`, `ledger` and `disk`."""
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple


class Result(NamedTuple):
    clients: int
    rate: float
    p99_ms: float

    def __str__(self) -> str:
        return f"{self.rate:,.0f} ({self.p99_ms:.1f})"


def free_ports(count: int) -> list[int]:
    with ExitStack() as sockets:
        return [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def wait_until(what: str, condition: Callable[[], object]) -> None:
    for _ in range(300):
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    sys.exit(f"{what} did not become ready within 30 s")


class Postgres:
    """Servers that acknowledge a commit when the primary and one standby have it on disk."""

    def __init__(self, data: Path, cleanup: ExitStack, standbys: int, common_settings: str = "") -> None:
        self.programs = find_postgres()
        self.common_settings = common_settings
        self.data = data
        self.cleanup = cleanup
        # PostgreSQL refuses to run as root.
        self.user = "nobody" if os.getuid() == 0 else None
        if self.user:
            shutil.chown(data, self.user)
        self.port, *standby_ports = free_ports(1 + standbys)
        self.run("initdb", "--auth=trust", "--username=postgres", "primary")
        self.start("primary", self.port, "-c synchronous_standby_names='ANY 1 (*)'")
        for port in standby_ports:
            self.run("pg_basebackup", f"--pgdata=standby-{port}", "--write-recovery-conf", "--checkpoint=fast")
            self.start(f"standby-{port}", port)
        states = "SELECT sync_state FROM pg_stat_replication"
        wait_until("the standbys", lambda: self.execute(states).count("quorum") == standbys)

    def execute(self, sql: str) -> str:
        return self.run("psql", "--tuples-only", "--no-align", "-c", sql).strip()

    def run(self, program: str, *arguments: str) -> str:
        environment = {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGUSER": "postgres"}
        return subprocess.check_output([self.programs / program, *arguments], cwd=self.data, user=self.user,
                                       env=environment, text=True)

    def start(self, name: str, port: int, settings: str = "") -> None:
        options = f"-p {port} -h 127.0.0.1 -k '' -N 300 {self.common_settings} {settings}"
        self.run("pg_ctl", "start", f"--pgdata={name}", f"--log={name}.log", f"--options={options}")
        self.cleanup.callback(self.run, "pg_ctl", "stop", f"--pgdata={name}", "--mode=immediate")

    def run_pgbench(self, script: list[str], clients: int, seconds: int) -> Result:
        (self.data / "script.sql").write_text("\n".join(script))
        output = self.run("pgbench", "--no-vacuum", "--protocol=prepared", f"--client={clients}", f"--time={seconds}",
                          "--file=script.sql", "--log", "--log-prefix=latencies")
        [log] = self.data.glob("latencies.*")
        microseconds = [int(line.split()[2]) for line in log.read_text().splitlines()]
        log.unlink()
        rate = re.search(r"^tps = (\S+)", output, re.MULTILINE)
        if not rate:
            sys.exit(f"pgbench took all its time to connect {clients} clients; increase --seconds")
        return Result(clients, float(rate[1]), statistics.quantiles(microseconds, n=100)[98] / 1e3)


def find_postgres() -> Path:
    """Returns the directory with the server's programs. Debian does not put it on the PATH."""
    initdb = shutil.which("initdb") or next(Path("/usr/lib/postgresql").glob("*/bin/initdb"), None)
    if not initdb:
        sys.exit("initdb is not on the PATH; install PostgreSQL")
    return Path(initdb).resolve().parent
