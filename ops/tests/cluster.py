"""Clusters of real processes, and what the tests do with them."""

import contextlib
import http.client
import itertools
import json
import os
import random
import re
import shutil
import signal
import ssl
import subprocess
import tempfile
import threading
import time
import unittest
import uuid
from pathlib import Path

OPS = Path(__file__).resolve().parent.parent
EXAMPLES = Path(os.environ["EXAMPLES"])
TOOLS = Path(os.environ["TOOLS"])
PORTS = itertools.count(10000)


def eventually(probe, seconds=40):
    """Returns the first true result of the probe."""
    began = time.monotonic()
    while True:
        try:
            if last := probe():
                return last
        except (OSError, http.client.HTTPException) as error:
            last = error
        waited = time.monotonic() - began
        assert waited < seconds, f"not within {seconds} s: {last!r}"
        # A probe may start a process, so a long wait would keep a core busy with short pauses.
        time.sleep(0.05 if waited < 1 else 0.2)


def run(*command, code=0, **options):
    """Runs a command, checks its exit code, and returns its output."""
    options.setdefault("input", "")
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=300, **options)
    assert code in (None, done.returncode), f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def cli(*arguments, **options):
    return run(EXAMPLES / "counter", *arguments, **options)


def credentials(directory=None, ca="tls/ca.crt"):
    context = ssl.create_default_context(cafile=ca)
    if directory:
        context.load_cert_chain(f"{directory}/tls.crt", f"{directory}/tls.key")
    return context


def request(address, path, body=None, *, method=None, tls=None, headers=None):
    """Returns the status and the body of the answer. A stream of events, which never ends, is not read."""
    if tls:
        connection = http.client.HTTPSConnection(address, timeout=30, context=tls)
    else:
        connection = http.client.HTTPConnection(address, timeout=30)
    try:
        sent = None if body is None else json.dumps(body)
        connection.request(method or ("POST" if sent else "GET"), path, sent, headers or {})
        response = connection.getresponse()
        if response.getheader("Content-Type") == "text/event-stream":
            return response.status, ""
        text = response.read().decode(errors="replace")
        is_json = "json" in response.getheader("Content-Type", "")
        return response.status, json.loads(text) if is_json else text
    finally:
        connection.close()


class Node:
    def __init__(self, program, number, settings):
        self.program, self.id = EXAMPLES / program, number
        self.tool = EXAMPLES / "counter"
        self.peer, self.http = (f"127.0.0.1:{next(PORTS)}" for _ in range(2))
        self.home = Path(tempfile.mkdtemp(prefix=f"n{number}-", dir=Path.cwd()))
        self.data = self.home / "data"
        self.settings = dict(id=number, cluster="test", data=self.data, http=self.http, **settings)
        self.env = {"LD_PRELOAD": TOOLS / "disk_faults.so"}
        self.process = self.tls = None

    def command(self):
        flags = (f"--{name.replace('_', '-')}={value}" for name, value in self.settings.items())
        return [self.program, "serve", *flags]

    def start(self, **settings):
        self.settings.update(settings)
        self.init()
        pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        with open(self.home / "log", "a") as log:
            self.process = subprocess.Popen(self.command(), cwd=self.home, env=self.env, stderr=log, **pipes)

    def init(self):
        """Lets the node found a cluster, unless it joins one or has data."""
        data = self.home / self.settings["data"]
        if "join" not in self.settings and not (data / "identity.json").exists():
            run(self.program, "init", "--data", data, code=None)

    def kill(self):
        if self.process and self.process.returncode is None:
            self.process.kill()
            self.process.communicate()

    def stop(self, seconds=60):
        """Sends SIGTERM, and checks that the node exits in order."""
        self.process.terminate()
        self.process.communicate(timeout=seconds)
        assert self.process.returncode == 0, self.process.returncode

    def secure(self):
        """Makes the node use the certificates of `tls init`, also for HTTP."""
        self.settings.update(tls_dir=Path(f"tls/node-{self.id}").resolve())
        self.tls = credentials("tls/admin")

    def request(self, path, body=None, **options):
        return request(self.http, path, body, **{"tls": self.tls, **options})

    def get(self, path, body=None, **options):
        status, answer = self.request(path, body, **options)
        assert status == 200, (path, status, answer)
        return answer

    def call(self, name, group="shop", **arguments):
        path, headers = f"/v1/groups/{group}/commands/{name}", {"Consensus-Deadline": "20s"}
        return self.get(path, arguments, headers=headers)["reply"]

    def query(self, name, group="shop"):
        return self.get(f"/v1/groups/{group}/queries/{name}", headers={"Consensus-Deadline": "20s"})["reply"]

    def status(self, group="shop"):
        return next(it for it in self.get("/v1/status")["groups"] if it["name"] == group)

    def cli(self, *arguments, **options):
        address = [f"https://{self.http}", "--tls-dir=tls/admin"] if self.tls else [self.http]
        return run(self.tool, *arguments, "--addr", *address, **options)

    def tell(self, *words):
        """Gives the fixture an order, and returns its answer."""
        print(*words, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()

    def log(self):
        return (self.home / "log").read_text()

    def await_ready(self):
        eventually(lambda: self.request("/readyz")[0] == 200)


def start(nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        node.await_ready()
    return nodes


def kill(nodes):
    for node in nodes:
        node.kill()


class Writer(threading.Thread):
    """Adds 1 again and again. After an error, it repeats the command at the next node."""

    def __init__(self, addresses, group, tls=lambda: None, command=("add", {"by": 1})):
        super().__init__(daemon=True)
        self.addresses, self.group, self.tls, self.command = addresses, group, tls, command
        self.count, self.longest, self.is_ending = 0, 0, False
        self.start()

    def run(self):
        key, began = uuid.uuid4().hex, time.monotonic()
        path = f"/v1/groups/{self.group}/commands/{self.command[0]}"
        for address in itertools.cycle(self.addresses):
            time.sleep(0.01)
            headers = {"Idempotency-Key": f"{key}-{self.count}"}
            try:
                status, _ = request(address, path, self.command[1], tls=self.tls(), headers=headers)
            except (OSError, http.client.HTTPException):
                continue
            if status == 200:
                self.count += 1
                self.longest, began = max(self.longest, time.monotonic() - began), time.monotonic()
                if self.is_ending:
                    return

    def await_progress(self):
        before = self.count
        eventually(lambda: self.count > before + 3)

    def finish(self):
        self.is_ending = True
        eventually(lambda: not self.is_alive())
        return self.count


class Postgres:
    """A server that ends with its test. With `primary`, it is a standby of that server."""

    def __init__(self, case, primary=None):
        self.programs = Path(shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))).resolve().parent
        self.port = next(PORTS)
        self.address = f"host=127.0.0.1 port={self.port} user=depot dbname=postgres"
        # PostgreSQL refuses to run as root.
        as_nobody, data = ["unshare", "--map-user=nobody"], f"database-{self.port}"
        if primary:
            run(*as_nobody, self.programs / "pg_basebackup", "-R", "--no-sync", "-c", "fast", "-D", data, "-d", primary.address)
        else:
            run(*as_nobody, self.programs / "initdb", "--auth=trust", "--username=depot", "--no-sync", data)
        options = ["-p", str(self.port), "-k", "", "-F", "-c", "max_prepared_transactions=100"]
        command = [*as_nobody, self.programs / "postgres", "-D", data, *options]
        self.process = case.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        case.addCleanup(self.crash)
        eventually(lambda: "accepting" in run(self.programs / "pg_isready", "-d", self.address, code=None))

    def sql(self, statements):
        return run(self.programs / "psql", "-At", "-c", statements, self.address).split()

    def crash(self):
        """Ends all processes of the server at once, without a checkpoint."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()


class Case(unittest.TestCase):
    """A test in a directory of its own. If it fails, the ends of the nodes' logs are printed."""

    def run(self, result):
        failures = len(result.errors + result.failures)
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            super().run(result)
            if len(result.errors + result.failures) > failures:
                for log in sorted(Path().glob("*/log")):
                    print(f"-- {log}", *log.read_text().splitlines()[-8:], sep="\n")
            os.chdir(OPS)

    def node(self, number, program="fixture", **settings):
        node = Node(program, number, dict(election_timeout="500ms", **settings))
        self.addCleanup(node.kill)
        return node

    def start_postgres(self):
        """Returns the connection string, and a function that runs SQL."""
        server = Postgres(self)
        return server.address, server.sql

    def cluster(self, count=3, seed=None, **settings):
        """Returns founders that are not started."""
        nodes = [self.node(number + 1, **settings) for number in range(count)]
        for node in nodes:
            node.settings["peers"] = ",".join(f"{it.id}={it.peer}" for it in nodes)
            if seed:
                shutil.copytree(seed, node.data)
        return nodes


def split_or_merge(node, families, keys):
    """Asks for a random split or merge. Returns whether it is done; it may be refused or aborted."""
    with contextlib.suppress(OSError, http.client.HTTPException):
        regions = node.request("/v1/regions")[1].get("regions", [])
        paths = [f"{it['name']}/merge" for it in regions if it["pinned"] and it["serves"]]
        paths += [f"{it}/split?at={random.choice(keys)}" for it in families]
        status, answer = node.request(f"/v1/regions/{random.choice(paths)}", method="POST")
        return status == 200 and answer["id"] > 0
    return False


def finish_sagas(node, log):
    """Retries the sagas that a restore has left stuck. Returns whether all have ended."""
    for saga in node.get(f"/v1/sagas/{log}?stuck=true")["sagas"]:
        node.cli("saga", "retry", log, saga["id"], "--reason=test", code=None)
    return not node.get(f"/v1/sagas/{log}")["sagas"]


def await_point(archiver):
    """Returns the time of a point that has all earlier writes."""

    def times():
        return re.findall(r"stored the point of (\S+);", archiver.log())

    known = len(times())
    return eventually(lambda: times()[known + 1 :], 90)[-1]
