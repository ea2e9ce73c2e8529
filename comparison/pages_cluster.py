"""Real processes of an example, by default `pages`, for the benchmarks."""
import argparse
import asyncio
import json
import os
import re
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, Self

SCRIPT = Path(__file__).with_name("pages.lua")


def wait(is_done: Callable[[], object], seconds: float = 300, pause_seconds: float = 0.2) -> float:
    """Returns how long it took."""
    began = time.monotonic()
    while time.monotonic() < began + seconds:
        with suppress(OSError):
            if is_done():
                return time.monotonic() - began
        time.sleep(pause_seconds)
    raise TimeoutError


class Cluster(ExitStack):
    """Nodes with their data, which are removed at the end of a `with` block."""

    def __init__(self, options: argparse.Namespace, founders: int, *flags: str, families: str = "pages") -> None:
        super().__init__()
        self.program: Path = options.examples / "pages"
        self.data = Path(self.enter_context(tempfile.TemporaryDirectory(dir=options.data)))
        with ExitStack() as sockets:
            ports = [sockets.enter_context(socket.create_server(("127.0.0.2", 0))).getsockname()[1] for _ in range(20)]
        self.http, self.peers = ([f"127.0.0.2:{port}" for port in half] for half in (ports[:10], ports[10:]))
        self.founders, self.flags, self.families = founders, flags, families
        self.environment = os.environ | {"FAMILIES": families}
        self.wrapper: list[str] = []
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        with ExitStack() as on_error:
            on_error.push(self)
            for node in range(self.founders):
                self.start(node)
            self.wait_until_ready()
            on_error.pop_all()
        return self

    def start(self, node: int) -> None:
        data = self.data / str(node)
        if node < self.founders and not data.exists():
            subprocess.run([self.program, "init", f"--data={data}"], check=True, stdout=subprocess.DEVNULL)
        members = "--peers=" + ",".join(f"{n + 1}={self.peers[n]}" for n in range(self.founders))
        command = [*self.wrapper, self.program, "serve", f"--id={node + 1}", "--cluster=bench", f"--data={data}",
                   f"--http={self.http[node]}", f"--listen={self.listen_address(node)}", *self.flags,
                   members if node < self.founders else f"--join={self.peers[0]}"]
        with open(self.data / f"{node}.log", "a") as log:
            process = self.enter_context(subprocess.Popen(command, stderr=log, env=self.environment))
        self.callback(process.kill)
        self.processes[node] = process

    def listen_address(self, node: int) -> str:
        return self.peers[node]

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes.pop(node).wait()

    def get(self, path: str, node: int = 0, body: bytes | None = None) -> bytes:
        with urllib.request.urlopen(f"http://{self.http[node]}{path}", body, timeout=60) as answer:
            return answer.read()

    def regions(self) -> Any:
        return json.loads(self.get("/v1/regions"))

    def run(self, *verb: object) -> None:
        subprocess.run([self.program, *map(str, verb), "--addr", self.http[0]], check=True, capture_output=True)

    def wait_until_ready(self) -> float:
        paths = [f"/readyz?group={it}" for it in self.families.split(",")]
        return wait(lambda: [self.get(path, node) for path in paths for node in self.processes])

    def wait_for_rest(self) -> None:
        def is_unchanged() -> bool:
            before = self.regions()["regions"]
            time.sleep(4)
            return before == self.regions()["regions"]

        wait(is_unchanged)

    def put(self, seconds: int, keys: int = 100_000, length: int = 100, clients: int = 72) -> dict[str, float]:
        return self.call_at_random("put", range(1, keys + 1), seconds, length, clients)

    def call_at_random(self, operation: str, keys: range, seconds: int, length: int, clients: int) -> dict[str, float]:
        """Calls all nodes alike, with the operation `put`, `scribble` or `read`.

        Returns the number of successful calls, their rate, the number of errors, and the longest and the median time in ms.
        """

        def load(node: int) -> Any:
            command = ["wrk", "-t1", f"-c{max(1, clients // len(self.processes))}", f"-d{seconds}", "--timeout=20",
                       "-s", SCRIPT, f"http://{self.http[node]}", "--",
                       operation, keys[0], keys[-1], length, time.time_ns() % 10**9]
            return json.loads(subprocess.check_output(list(map(str, command))).splitlines()[-1])

        with ThreadPoolExecutor(len(self.processes)) as pool:
            results = list(pool.map(load, self.processes))
        totals = {name: (max if name == "max" else sum)(it[name] for it in results) for name in results[0]}
        return totals | {"median": totals["median"] / len(results)}

    def send(self, requests: Iterator[bytes], clients: int = 192) -> tuple[int, float]:
        """Repeats each request until it is acknowledged. Returns the failures, and the longest time in ms."""
        failures, longest = 0, 0.0

        async def call(node: int) -> None:
            nonlocal failures, longest
            request = next(requests, None)
            while request:
                try:
                    reader, writer = await asyncio.open_connection(*self.http[node % self.founders].split(":"))
                    with closing(writer):
                        while request:
                            began = time.monotonic()
                            writer.write(request)
                            head = await reader.readuntil(b"\r\n\r\n")
                            await reader.readexactly(int(head.lower().partition(b"content-length:")[2].split()[0]))
                            if not head.startswith(b"HTTP/1.1 200"):
                                raise OSError
                            longest, request = max(longest, time.monotonic() - began), next(requests, None)
                except (OSError, EOFError):
                    failures += 1
                    await asyncio.sleep(0.2)

        async def call_all() -> None:
            await asyncio.gather(*map(call, range(clients)))

        asyncio.run(call_all())
        return failures, longest * 1e3

    def scan(self) -> Iterator[tuple[str, int]]:
        page: Any = {"next": ""}
        while page["next"] is not None:
            page = json.loads(self.get(f"/v1/groups/pages/scan/edits?after={page['next']}"))
            yield from zip(page["keys"], page["replies"], strict=True)

    def read(self, file: str, pattern: str) -> list[int]:
        """Returns for each node the sum of the numbers that a pattern finds in a file of /proc."""
        texts = (Path(f"/proc/{it.pid}/{file}").read_text() for it in self.processes.values())
        return [sum(map(int, next(re.finditer(pattern, text)).groups())) for text in texts]

    def seconds(self) -> list[float]:
        return [it / os.sysconf("SC_CLK_TCK") for it in self.read("stat", r"\)(?: \S+){11} (\d+) (\d+)")]

    def memory(self) -> int:
        return max(self.read("status", r"RssAnon:\s+(\d+)")) << 10

    def log(self, node: int) -> str:
        return (self.data / f"{node}.log").read_text()
