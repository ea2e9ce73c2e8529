"""Three nodes of an example, and their comparison with PostgreSQL, for `postgres`, `wholesale` and `ledger`."""
import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from postgres_cluster import Result, free_ports, wait_until

# Takes the number of clients and the seconds.
Measure = Callable[[int, int], Result]


class Program:
    def __init__(self, program: Path, data: Path, cleanup: ExitStack, flags: tuple[str, ...] = ()) -> None:
        self.data = data
        addresses = [f"127.0.0.1:{port}" for port in free_ports(6)]
        peers = ",".join(f"{node}={addresses[2 + node]}" for node in (1, 2, 3))
        for node in (1, 2, 3):
            directory = f"--data={data}/{program.name}-{node}"
            subprocess.run([program, "init", directory], check=True, stdout=subprocess.DEVNULL)
            command = [str(program), "serve", f"--id={node}", f"--peers={peers}", directory,
                       f"--http={addresses[node - 1]}", "--cluster=bench", *flags]
            process = subprocess.Popen(command, env={**os.environ, "TRANSFERS": "0"}, stderr=subprocess.DEVNULL)
            cleanup.enter_context(process)
            cleanup.callback(process.kill)
        self.url = f"http://{addresses[0]}"
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        wait_until(program.name, lambda: self.opener.open(f"{self.url}/readyz"))

    def send(self, method: str, path: str, body: object) -> None:
        request = urllib.request.Request(self.url + path, json.dumps(body).encode(),
                                         {"Content-Type": "application/json"}, method=method)
        self.opener.open(request).close()

    def run_wrk(self, script: str, arguments: list[object], clients: int, seconds: int) -> Result:
        """Runs a script of this folder, whose first argument is a seed."""
        whole_script = self.data / "script.lua"
        whole_script.write_text("".join(Path(__file__).with_name(name).read_text() for name in (script, "summary.lua")))
        command = ["wrk", "-t1", f"-c{clients}", f"-d{seconds}s", "--timeout=30s", "-s", whole_script, self.url, "--",
                   random.getrandbits(30), *arguments]
        output = subprocess.check_output([str(part) for part in command])
        summary = json.loads(output.splitlines()[-1])
        if summary["errors"]:
            sys.exit(f"{summary['errors']} calls of {clients} clients have failed")
        return Result(clients, summary["rate"], summary["p99"])


def parse_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    parser.add_argument("examples", type=Path, help="the directory with the programs")
    parser.add_argument("--data", default="target", help="a directory on the disk to measure")
    parser.add_argument("--clients", nargs="+", type=int, default=[1, 16, 64, 256])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    options = parser.parse_args()
    if not shutil.which("wrk"):
        sys.exit("wrk is not on the PATH; install it")
    return options


def median(rounds: list[Result]) -> Result:
    rate = statistics.median(result.rate for result in rounds)
    p99_ms = statistics.median(result.p99_ms for result in rounds)
    return Result(rounds[0].clients, rate, p99_ms)


def print_head() -> None:
    print("| operations per second (p99 in ms) | clients | ours | PostgreSQL | ours to PostgreSQL |")
    print("| --- |" + " ---: |" * 4)


def print_rows(title: str, measure_ours: Measure, measure_theirs: Measure, options: argparse.Namespace) -> None:
    """Prints a row for the number of clients with which each system is fastest, and one for the fewest clients."""
    ours: list[Result] = []
    theirs: list[Result] = []
    for clients in sorted(options.clients):
        our_rounds: list[Result] = []
        their_rounds: list[Result] = []
        for _ in range(options.rounds):
            our_rounds.append(measure_ours(clients, options.seconds))
            their_rounds.append(measure_theirs(clients, options.seconds))
        ours.append(median(our_rounds))
        theirs.append(median(their_rounds))
    fastest = [max(results, key=lambda result: result.rate) for results in (ours, theirs)]
    for our, their in (fastest, [ours[0], theirs[0]]):
        ratio = our.rate / their.rate
        print(f"| {title} | {our.clients}, {their.clients} | {our} | {their} | {ratio:.2f} |", flush=True)
