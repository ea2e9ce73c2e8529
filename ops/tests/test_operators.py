"""Operator actions in random order, while callers write. A model checks every acknowledged call.

`SEEDS=0..200 ops/tests/run test_operators` runs as many seeds as `make soak` does.
"""

import collections
import contextlib
import http.client
import itertools
import json
import os
import random
import re
import threading
import time
from pathlib import Path

from cluster import Case, cli, eventually, finish_sagas, split_or_merge, start

ACCOUNTS = ["alice", "bob", "carol", "dave"]
LOGS = ["diary", "bank.1-of-2", "bank.2-of-2", "trips", "carts", "notes", "relays.1-of-2", "relays.2-of-2"]
QUORUM = {"Consensus-Write": "quorum", "Consensus-Read": "quorum"}
FEW_VOTERS = "with fewer than three voters, one failure stops the cluster"
ACTIONS_OF_A_SEED = 6
# Seed 1 uses PBFT. Seed 2 has a sharded family. It recovers twice in a row, restores, and then replaces a node.
DEFAULT_SEEDS = "1..3"


def book(account, name):
    return {"group": "bank", "key": account, "call": "book", "arguments": {"name": name}}


def answered(send, *arguments, **options):
    """Repeats a request while it fails for lack of a leader or of time."""
    return eventually(lambda: (answer := send(*arguments, **options))[0] < 500 and answer)


class Caller(threading.Thread):
    """Makes one call after the other. It repeats each at any node until it is acknowledged."""

    def __init__(self, scene, kind):
        super().__init__(daemon=True)
        self.scene, self.kind, self.random = scene, kind, random.Random(scene.random.random())
        self.busy, self.replies, self.count, self.last, self.failure = threading.Lock(), {}, 0, None, None

    def run(self):
        for number in itertools.count():
            while not self.scene.is_writing.wait(0.05):
                if self.scene.is_over:
                    return
            with self.busy:
                if self.scene.is_writing.is_set():
                    self.call(f"{self.kind}{number}")
            time.sleep(0.1)

    def call(self, name):
        attempts = 0
        while not self.scene.is_over:
            attempts, node = attempts + 1, self.random.choice(self.scene.nodes)
            with contextlib.suppress(OSError, ValueError, AttributeError, http.client.HTTPException):
                status, self.last = self.send(node, name)
                if status == 200:
                    self.replies[name], self.count = self.last, self.count + 1
                    # An earlier attempt of a put may bring an item back, as the docs say.
                    if self.kind == "put" and attempts == 1:
                        self.scene.may_be_taken.append(name)
                    return
                if status in (400, 413, 422):
                    self.failure = self.last
            time.sleep(0.05)

    def send(self, node, name):
        headers = {"Idempotency-Key": name, "Consensus-Deadline": "2s"}
        if self.kind == "trip":
            answer = node.tell(name)
            return 200 if answer == "started" else 503, answer
        if self.kind == "pay":
            calls = [book(account, name) for account in random.Random(name).sample(ACCOUNTS, 2)]
            return node.request("/v1/transactions", {"calls": calls}, headers=headers)
        if self.kind == "decide":
            return node.request(f"/v1/decisions/{name}", self.random.getrandbits(48), method="PUT", headers=headers)
        if self.kind == "pass":
            return node.request("/v1/groups/relays/keys/4/commands/pass", {"name": name}, headers=headers)
        if self.kind == "write":
            return node.request("/v1/groups/diary/commands/write", {"name": name}, headers=headers)
        return node.request("/v1/groups/carts/keys/ann/commands/put", {"name": name}, headers=headers | QUORUM)


class Scene:
    """A cluster, its callers, and the actions of an operator."""

    def __init__(self, case, seed, protocol, sharded):
        self.case, self.random, self.ids = case, random.Random(seed), itertools.count(10)
        # Other draws depend on timing, so the actions have a generator of their own.
        self.actions = random.Random(f"actions {seed}")
        self.is_writing, self.is_over = threading.Event(), False
        self.callers = [Caller(self, kind) for kind in ("write", "pay", "put", "trip", "decide", "pass")]
        self.later_groups, self.reminded = [], None
        self.sharded = sharded
        self.logs = [it for it in LOGS if it.split(".")[0] not in self.sharded]
        self.may_be_taken, self.taken, self.notes, self.version = [], set(), {}, 1
        self.generate_keys()
        self.found(protocol)
        case.addCleanup(setattr, self, "is_over", True)
        self.write_note("first", 100)
        for caller in self.callers:
            caller.start()

    def generate_keys(self):
        cli("keys", "generate", "keys")

    def node(self, number):
        node = self.case.node(number, "mixed", protocol=self.protocol, version_max=self.version)
        self.configure(node)
        if self.protocol == "pbft":
            node.settings["keys"] = Path("keys").resolve()
        return node

    def configure(self, node):
        node.env["LATER_GROUPS"] = " ".join(self.later_groups)
        node.env |= {f"CONSENSUS_GROUP__{it.upper()}__SHARDING": "hash" for it in self.sharded}

    def found(self, protocol, seed=None):
        self.protocol = protocol
        count = 4 if protocol == "pbft" else self.actions.choice([1, 3, 3] if seed else [3])
        settings = {"keys": Path("keys").resolve()} if protocol == "pbft" else {}
        if seed and protocol == "pbft":
            cli("keys", "renew", "keys", "--data", seed)
        nodes = self.case.cluster(count, seed, program="mixed", protocol=protocol, version_max=self.version, **settings)
        self.nodes = self.start(nodes)
        if seed:
            eventually(lambda: "diary was restored" in self.any().cli("doctor", code=None))
            self.any().cli("resume")
            # Until its first backup, `doctor` reports a restored cluster.
            self.any().cli("backup", "save", "backup")
        if self.reminded:
            self.case.assertIn("CX164", self.any().cli("events", "diary", "--after", self.reminded["cursor"], code=1))
            self.reminded = None

    def await_groups(self, node):
        eventually(lambda: len(node.get("/v1/status")["groups"]) == len(self.logs) + 2 * len(self.later_groups))

    def start(self, nodes):
        for node in nodes:
            self.configure(node)
        start(nodes)
        for node in nodes:
            self.await_groups(node)
            node.await_ready()
        return nodes

    def stop(self, nodes):
        """Kills nodes at once. A caller may be using their pipes."""
        for node in nodes:
            node.process.kill()
        for node in nodes:
            node.process.wait()
            node.process.stdout.close()
            with contextlib.suppress(BrokenPipeError):
                node.process.stdin.close()

    def any(self):
        return self.random.choice(self.nodes)

    def await_progress(self):
        self.is_writing.set()
        for caller, before in [(it, it.count) for it in self.callers]:
            try:
                eventually(lambda caller=caller, before=before: caller.count > before + 1)
            except AssertionError:
                self.case.fail(f"{caller.kind} makes no progress: {caller.last}")

    def pause(self):
        self.await_progress()
        self.is_writing.clear()
        for caller in self.callers:
            self.case.assertTrue(caller.busy.acquire(timeout=60), caller.last)
            caller.busy.release()

    def check(self, node=None):
        """Each acknowledged call has taken effect once, and every other one at most once."""
        self.pause()
        case, node = self.case, node or self.any()
        write, pay, put, trip, _, passed, *_ = (set(caller.replies) for caller in self.callers)
        case.assertEqual([it.failure for it in self.callers], [None] * len(self.callers))
        eventually(lambda: finish_sagas(node, "trips"))
        diary = collections.Counter(node.query("names", "diary"))
        case.assertEqual(set(diary.values()), {1})
        case.assertEqual(write - set(diary), set())
        self.check_effects(node, [name for name in diary if name.startswith("write")], passed)
        out, back = ({name.removesuffix(end) for name in diary if name.endswith(end)} for end in ("-out", "-back"))
        case.assertEqual((trip - out, out ^ back), (set(), set()))
        booked = collections.Counter(name for it in ACCOUNTS for name in node.query("names", f"bank/keys/{it}"))
        case.assertEqual((set(booked.values()), pay - set(booked)), ({2}, set()))
        items, taken, _, _ = self.show(node, "carts/keys/ann")
        case.assertEqual((put - {*items, *taken}, self.taken & {*items}), (set(), set()))
        eventually(lambda: (cart := self.show(node, "carts/keys/ann"))[2] == len({*cart[0], *cart[1]}))
        case.assertEqual({key: self.show(node, f"notes/keys/{key}")[3] for key in self.notes}, self.notes)
        for caller in self.callers[:2]:
            name = self.random.choice(sorted(caller.replies))
            case.assertEqual(answered(caller.send, node, name), (200, caller.replies[name]))
        other, headers = {"calls": [book("erin", name)]}, {"Idempotency-Key": name}
        case.assertEqual(answered(node.request, "/v1/transactions", other, headers=headers)[0], 422)
        for name, reply in self.callers[4].replies.items():
            case.assertEqual(answered(self.callers[4].send, node, name), (200, reply))
        for group in self.later_groups:
            case.assertEqual(node.query("names", group), [group])
            case.assertEqual(self.show(node, f"{group}-carts/keys/ann")[0], [group])
        if len(self.nodes) > 1:
            self.check_atomic_commit(node)
        self.check_doctor(node)

    def check_effects(self, node, written, passed):
        """Each write's timer has fired once, with one event. Each name has passed all relays once, in order."""
        eventually(lambda: sorted(node.query("reminded", "diary")) == sorted(written))
        before, self.reminded = self.reminded, json.loads(node.cli("call", "diary", "reminded", "--output=json"))
        if before and (new := self.reminded["reply"][len(before["reply"]) :]):
            lines = node.cli("events", "diary", "--after", before["cursor"], "--count", len(new), "--output=json")
            self.case.assertEqual([json.loads(line)["value"] for line in lines.splitlines()], new)
        names = node.query("names", "relays/keys/4")
        self.case.assertEqual((passed - set(names), len(set(names))), (set(), len(names)))
        eventually(lambda: node.get("/v1/groups/relays/scan/names")["replies"] == [names] * 5)

    def check_atomic_commit(self, node):
        ids = [it.id for it in self.random.sample(self.nodes, 2)]
        answers = [node.tell(protocol, *ids) for protocol in ("paxos_commit", "three_phase", "paxos_commit")]
        self.case.assertRegex(answers[0], r"^\d+ \d+$")
        left, right = map(int, answers[0].split())
        self.case.assertEqual(answers, [f"{left + it} {right + it}" for it in range(3)])

    def check_doctor(self, node, *faults):
        """`doctor` reports these faults and no others, once elections and transactions have ended."""
        expected = {*faults, *[FEW_VOTERS] * (len(self.nodes) < 3)}
        found = []

        def is_true():
            found[:] = json.loads(node.cli("doctor", "--output=json", code=None))["findings"]
            is_down = any("cannot be reached" in it for it in faults)
            return {it["problem"] for it in found if not (is_down and "lack replicas" in it["problem"])} == expected

        try:
            eventually(is_true, seconds=15)
        except AssertionError:
            self.case.fail(f"doctor says {found}, not {expected}")
        self.case.assertNotRegex(str(found), "`recover|`replace" if self.protocol == "pbft" else "`recover")

    def show(self, node, state):
        return node.get(f"/v1/groups/{state}/queries/show", headers=QUORUM)["reply"]

    def write_note(self, key, length):
        self.any().get(f"/v1/groups/notes/keys/{key}/commands/set_note", {"text": "n" * length}, headers=QUORUM)
        self.notes[key] = length

    def restart(self):
        """Kills a node, and starts it again. It then removes an item that it has missed."""
        node = self.any()
        self.stop([node])
        if len(self.nodes) > 2:
            self.await_progress()
            other = next(it for it in self.nodes if it is not node)
            self.check_doctor(other, f"node {node.id} cannot be reached")
        node.start()
        if self.may_be_taken:
            name, path = self.may_be_taken.pop(), "/v1/groups/carts/keys/ann/commands/take"
            eventually(lambda: node.request(path, {"name": name}, headers=QUORUM)[0] == 200)
            self.taken.add(name)
        node.await_ready()
        self.await_groups(node)

    def join(self, member, *command):
        node = self.node(next(self.ids))
        node.start(join=member.peer, listen=node.peer)
        self.await_groups(node)
        return node, lambda through: through.cli(*command, node.id, node.peer, "--yes")

    def add(self):
        node, change = self.join(self.any(), "add")
        self.check_doctor(self.any(), f"node {node.id} waits to be added")
        change(self.any())
        node.await_ready()
        self.nodes = [*self.nodes, node]

    def remove(self):
        old = self.any()
        self.nodes = [node for node in self.nodes if node is not old]
        self.any().cli("remove", old.id, "--yes")
        self.stop([old])

    def replace(self, old=None):
        old = old or self.any()
        self.nodes = [node for node in self.nodes if node is not old]
        node, change = self.join(self.any(), "replace", old.id)
        if len(self.nodes) > 1 and self.random.random() < 0.5:
            self.stop([old])
        change(self.any())
        self.stop([old])
        node.await_ready()
        self.nodes = [*self.nodes, node]

    def replace_founders(self):
        if len(self.nodes) == 1:
            self.add()
        for founder in [node for node in self.nodes if "peers" in node.settings]:
            self.replace(founder)

    def add_group(self):
        """Deploys a release with two more groups, one node at a time. Each node is ready before the next."""
        group = f"later{next(self.ids)}"
        self.later_groups.append(group)
        for node in self.nodes:
            self.stop([node])
            self.start([node])
        self.any().get(f"/v1/groups/{group}/commands/write", {"name": group}, headers={"Consensus-Deadline": "20s"})
        path = f"/v1/groups/{group}-carts/keys/ann/commands/put"
        self.case.assertEqual(answered(self.any().request, path, {"name": group}, headers=QUORUM)[0], 200)

    def snapshot(self, node=None):
        for group in self.logs + self.later_groups:
            (node or self.any()).cli("snapshot", "save", group)
        for region in filter(lambda it: it["serves"], self.any().get("/v1/regions")["regions"]):
            path = f"/v1/groups/{region['name']}/snapshots"
            eventually(lambda path=path: 200 in [it.request(path, method="POST")[0] for it in self.nodes])

    def restore(self):
        """Only calls that were acknowledged after the backup began may be lost."""
        kept, seed = [dict(caller.replies) for caller in self.callers], f"seed-{next(self.ids)}"
        self.any().cli("backup", "save", "backup")
        self.stop(self.nodes)
        cli("backup", "restore", "backup", seed)
        for caller, replies in zip(self.callers, kept, strict=True):
            caller.replies = replies
        self.may_be_taken.clear()
        self.found(self.actions.choice(["raft", "raft", "multi_paxos", "raft" if self.sharded else "pbft"]), seed)

    def recover(self):
        """The disks of a majority lose nothing, except under PBFT. Neither does one that has all entries."""
        if self.protocol != "pbft" and self.actions.random() < 0.5:
            left = self.random.sample(self.nodes, len(self.nodes) // 2 + 1)
        else:
            left = [self.any()]
            # This also lets the node learn the decisions that it has missed.
            self.check(left[0])
            eventually(lambda: len({self.progress(node) for node in self.nodes}) == 1)
            if self.protocol == "multi_paxos":
                self.snapshot(left[0])
        if self.sharded and len(self.nodes) > 3:
            left = self.nodes
        self.stop(self.nodes)
        seed, keys = f"seed-{next(self.ids)}", ["--keys=keys"] if self.protocol == "pbft" else []
        cli("recover", *(node.data for node in left), "--into", seed, "--confirm=test", *keys)
        self.found(self.protocol, seed)

    def progress(self, node):
        groups = node.get("/v1/status")["groups"]
        return tuple(it["eventual"]["digest"] if it.get("eventual") else it["applied"] for it in groups)

    def drain(self):
        node = self.any()
        self.any().cli("drain", node.id)
        self.check(node)
        self.any().cli("drain", node.id, "--cancel")

    def update(self):
        """Raises the version of the program, one node at a time."""
        self.case.assertEqual(self.any().call("version", "diary"), self.version)
        self.version = 2
        for node in self.nodes:
            self.stop([node])
            node.settings["version_max"] = 2
            self.start([node])
        eventually(lambda: self.any().call("version", "diary") == 2)

    def limits(self):
        """The largest legal arguments work, and the smallest illegal ones are refused."""
        node, forever = self.any(), 2**64 - 1

        def pay(length=1, key="erin", timeout="30s", once=None):
            call = {"group": "bank", "key": key, "call": "measure", "arguments": {"text": "t" * length}}
            headers = {"Idempotency-Key": once} if once else {}
            return node.request("/v1/transactions", {"calls": [call], "timeout": timeout}, headers=headers)

        def measure(length=1, key="erin", deadline="30s"):
            path, headers = f"/v1/groups/bank/keys/{key}/commands/measure", {"Consensus-Deadline": deadline}
            return node.request(path, {"text": "t" * length}, headers=headers)

        def set_note(length):
            return node.request(f"/v1/groups/notes/keys/{note}/commands/set_note", {"text": "n" * length})

        def largest(call, limit):
            return 2 * limit - int(re.search(r"take (\d+) bytes", call(limit)[1]["detail"])[1])

        note = f"note-{next(self.ids)}"
        size, note_size = largest(pay, 1 << 20), largest(set_note, 400 << 10)
        for more, statuses in (1, (400, 413)), (0, (200,)):
            key = "k" * ((16 << 10) + more)
            answers = [pay(size + more), pay(key=key), pay(timeout=f"{forever + more}s"), pay(once="o" * (255 + more))]
            answers += [measure(size + more), measure(key=key), measure(deadline=f"{forever + more}s")]
            for status, answer in answers:
                self.case.assertIn(status, statuses, answer)
        self.case.assertEqual([measure(key="")[0], pay(key="")[0], set_note(note_size + 1)[0]], [200, 200, 413])
        self.write_note(note, note_size)

    def draw(self):
        actions = [self.restart, self.restart, self.snapshot, self.restore, self.recover, self.recover, self.limits]
        actions += [self.update] * (self.version == 1)
        if self.protocol != "pbft":
            actions += [self.add] * (len(self.nodes) < 5) * 2 + [self.remove, self.replace] * (len(self.nodes) > 1)
        actions += [self.drain] * (bool(self.sharded) and len(self.nodes) > 3) * 3
        return self.actions.choice(actions)

    def plan(self, seed):
        """Yields random actions. Before one of them, all founders are replaced and a group is added."""
        for number in range(ACTIONS_OF_A_SEED):
            if number == seed // 4 % ACTIONS_OF_A_SEED:
                yield from [self.replace_founders] * (self.protocol != "pbft") + [self.add_group]
            yield self.draw()


class Operators(Case):
    def run_seed(self, seed):
        protocol = "pbft" if seed % 4 == 1 else "raft"
        sharded = [[], [], ["bank"], ["bank", "relays"]][seed % 4]
        scene = Scene(self, seed, protocol, sharded)
        for action in scene.plan(seed):
            print(f"{action.__name__}({scene.protocol}, {len(scene.nodes)})", end=" ", flush=True)
            scene.await_progress()
            if scene.sharded:
                eventually(lambda: split_or_merge(scene.any(), scene.sharded, range(100)))
            action()
            scene.check()
        scene.is_over = True
        scene.stop(scene.nodes)


for number in range(*map(int, (os.environ.get("SEEDS") or DEFAULT_SEEDS).split(".."))):
    setattr(Operators, f"test_seed_{number:03}", lambda self, seed=number: self.run_seed(seed))
