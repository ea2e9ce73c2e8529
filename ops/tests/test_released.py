"""Today's examples open the data that each release has stored, and give the answers that it gave.

`released/RELEASE/NAME.tar.xz` has the folder `data` of a stopped `dev` cluster, and perhaps a backup and an archive.
A release is named by its commit or its version.

`NAME.json` has the example, its settings, and requests with their answers. The requests that write repeat an
idempotency key, so they change nothing. A cluster that was killed under 0.2.0 has the setting `replay_from`.
"""

import itertools
import json
import shutil
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import (
    EXAMPLES,
    OPS,
    TOOLS,
    Case,
    Node,
    eventually,
    kill,
    request,
    run,
    start,
)

RELEASED = OPS / "tests/released"
ORDERS = RELEASED / "bcf8f08/orders.json"
PATIENT = {"Consensus-Deadline": "20s"}

# For each example: a command with its arguments, and a query that shows its effect.
WRITES = {
    "bank": ("bank/keys/a0/commands/deposit", {"cents": 1}, "bank/keys/a0/queries/balance"),
    "booking": ("wallets/keys/new/commands/deposit", {"cents": 1}, "wallets/keys/new/queries/cents"),
    "cart": ("carts/keys/new/commands/put?write=all", {"item": "tea"}, "carts/keys/new/queries/items?read=all"),
    "counter": ("hits/commands/add", {"by": 1}, "hits/queries/get"),
    "kv": ("kv/commands/put", {"key": "new", "value": "1"}, "kv/queries/get?key=new"),
    "ledger": (
        "ledger/keys/new/commands/open",
        {"name": "ada", "currency": "Jpy", "overdraft": 0},
        "ledger.accounts/keys?prefix=new/",
    ),
    "pages": ("pages/keys/new/commands/put", {"text": "new"}, "pages/keys/new/queries/text"),
    "runs": ("jobs/keys/new/commands/start", {"input": "sleep"}, "jobs/keys?prefix=new"),
}

# The fields that the description of a run has gained, with the values that they must have for a run of 0.1.4.
ADDED_TO_DESCRIPTIONS = {"progress": None, "parent": None, "open_children": []}


def unpack(record: Path) -> tuple[Path, dict[str, str]]:
    """Returns a folder with the stored data, and the variables that set a node's clock to just after it was stored.

    By today's clock, the idempotency keys would have expired, and the timers would fire.
    """
    folder = Path(tempfile.mkdtemp(prefix=f"{record.parent.name}-{record.stem}-", dir=Path.cwd()))
    run("tar", "--extract", "--no-same-owner", "--file", record.with_suffix(".tar.xz"), "--directory", folder)
    stored_at = max(path.stat().st_mtime for path in folder.rglob("*.journal"))
    shift = int(stored_at + 60 - time.time())
    return folder, {"LD_PRELOAD": str(TOOLS / "disk_faults.so"), "CLOCK_SHIFT_SECONDS": str(shift)}


def answers(nodes: list[Node], asks: list[dict]) -> list[dict]:
    """Sends the requests to the nodes in turn."""
    pairs = zip(asks, itertools.cycle(nodes))
    return [node.get(ask["path"], ask.get("body"), headers=PATIENT | ask.get("headers", {})) for ask, node in pairs]


def former_files_of_rows(node: Node) -> list[Path]:
    """Returns a node's files of rows that do not have format 2."""
    files = Path(node.settings["data"]).glob("rows/*/rows.redb")
    return [path for path in files if not path.read_bytes().startswith(b"CXROWS02")]


class Released(Case):
    def test_every_cluster_opens(self) -> None:
        records = sorted(set(RELEASED.glob("*/*.json")) - {ORDERS})
        self.assertEqual(len(records) + 1, len(list(RELEASED.glob("*/*.tar.xz"))))
        with ThreadPoolExecutor(max_workers=3) as pool:
            results = [pool.submit(self.check, record) for record in records]
        for record, result in zip(records, results, strict=True):
            with self.subTest(str(record.relative_to(RELEASED))):
                result.result()

    def check(self, record: Path) -> None:
        recorded = json.loads(record.read_text())
        folder, clock = unpack(record)
        nodes = []

        def add_node(number: int, data: Path, **settings: object) -> Node:
            timing = {"election_timeout": "300ms", "heartbeat": "60ms"}
            node = Node(recorded["example"], number, recorded["settings"] | timing | settings)
            node.settings.update(cluster="dev", data=data)
            node.env = clock | {"TRANSFERS": "0"} | recorded.get("env", {})
            nodes.append(node)
            return node

        try:
            keys = {"keys": folder / "data/keys"} if (folder / "data/keys").exists() else {}
            directories = sorted(folder.glob("data/node-*"))
            cluster = [add_node(number, data, **keys) for number, data in enumerate(directories, 1)]
            self.check_cluster(cluster, recorded)
            for source in (it for it in (folder / "saved.backup", folder / "archive") if it.exists()):
                restored = source.with_suffix(".restored")
                any_build = ["--any-build"] if source.is_dir() else []
                run(EXAMPLES.parent / "consensus", "backup", "restore", source, restored, *any_build, env=clock)
                # One node is enough for a restore, except under PBFT.
                protocol = {"protocol": "raft"} if keys else {}
                (node,) = start([add_node(1, restored, **protocol)])
                if recorded["example"] == "runs":
                    node.cli("resume")
                    for family in "jobs", "schedules":
                        node.cli("workflow", "release", family, "--all")
                self.check_answers([node], recorded)
        finally:
            kill(nodes)
        # If a check fails, the remaining logs are printed.
        for path in folder, *(node.home for node in nodes):
            shutil.rmtree(path)

    def check_cluster(self, nodes: list[Node], recorded: dict) -> None:
        """Compares the answers. Then writes, takes snapshots, and checks that a crash changes nothing."""
        self.check_answers(start(nodes), recorded)
        command, arguments, query = WRITES[recorded["example"]]
        asks = [{"path": f"/v1/groups/{query}"}, *recorded["asks"]]
        before = answers(nodes, asks[:1])
        nodes[1].get(f"/v1/groups/{command}", arguments, headers=PATIENT)
        after = answers(nodes, asks)
        self.assertNotEqual(after[0], before[0])
        for node in nodes:
            path = f"/v1/groups/{command.split('/')[0]}/snapshots"
            eventually(lambda node=node, path=path: node.request(path, method="POST")[0] == 200)
        # A running node converts its files of rows from format 1.
        eventually(lambda: not any(former_files_of_rows(node) for node in nodes))
        kill(nodes)
        self.assertEqual(answers(start(nodes), asks), after)
        kill(nodes)

    def check_answers(self, nodes: list[Node], recorded: dict) -> None:
        for ask, answer in zip(recorded["asks"], answers(nodes, recorded["asks"]), strict=True):
            expected = ask["answer"]
            if ask["path"].endswith("/queries/describe"):
                expected = expected | {"reply": ADDED_TO_DESCRIPTIONS | expected["reply"]}
            self.assertEqual(answer, expected, ask["path"])

    def test_the_shop_of_the_first_release_opens(self) -> None:
        recorded = json.loads(ORDERS.read_text())
        folder, clock = unpack(ORDERS)
        for data in (folder / "data").iterdir():
            service, number = data.name.split("-")
            options = f"--node={number}", f"--base-port={recorded['base_port']}", f"--data={data}"
            Path(data.name).mkdir()
            with Path(data.name, "log").open("w") as log:
                process = subprocess.Popen([EXAMPLES / "orders", "serve", service, *options], env=clock, stderr=log)
            self.enterContext(process)
            self.addCleanup(process.kill)
        for ask in recorded["asks"]:
            address = f"127.0.0.1:{ask['port']}"
            eventually(lambda address=address: request(address, "/books")[0] == 200)
            self.assertEqual(request(address, ask["path"]), (200, ask["answer"]))
