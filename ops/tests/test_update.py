"""Rolling updates from the previous release of the framework, while callers write.

`ops/tests/update` builds the programs of both releases, and runs this file. The callers and the checks are those of
`test_operators.py`. A client of each release joins them, and is never restarted.
"""

import itertools
import subprocess

from cluster import EXAMPLES, Case, eventually, run, split_or_merge, start
from test_operators import Caller, Scene

PREVIOUS = EXAMPLES / "previous"

# The errors that the restart of a node explains. Any other error of a connected client fails the test.
PASSING_ERRORS = ("Deadline:", "NoLeader:", "Unreachable:")

FRAMEWORK_VERSION = 9

# How the names of connected callers begin. The scene expects a reminder for each name that begins with "write".
CONNECTED_PREFIX = "write-"


def release_of(node):
    version = run(node.program, "--version").split()[-1]
    return f"{version} with framework {version}"


class ConnectedCaller(Caller):
    """Makes its calls through a client from `connect`."""

    def __init__(self, scene, release):
        super().__init__(scene, f"{CONNECTED_PREFIX}{release.name}-")
        environment = {"CLIENT_KEY": "keys/client-shop.key"} if scene.protocol == "pbft" else {}
        command = [release / "mixed_client", *(node.peer for node in scene.nodes)]
        client = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.client = scene.case.enterContext(client)
        scene.case.addCleanup(client.kill)

    def send(self, node, name):
        print(name, file=self.client.stdin, flush=True)
        answer = self.client.stdout.readline().strip()
        if answer == "done":
            return 200, answer
        return 503 if answer.startswith(PASSING_ERRORS) else 400, answer


class UpdatedScene(Scene):
    """A cluster that begins with the previous release."""

    def __init__(self, case, protocol, sharded=(), on_disk=()):
        self.on_disk = on_disk
        self.updated_ids = set()
        self.is_updated = False
        super().__init__(case, 0, protocol, list(sharded))
        self.connected = [ConnectedCaller(self, release) for release in (PREVIOUS, EXAMPLES)]
        self.callers += self.connected
        for caller in self.connected:
            caller.start()
        self.await_progress()

    def generate_keys(self):
        run(PREVIOUS / "mixed", "keys", "generate", "keys", "--nodes=4", "--client=shop")

    def configure(self, node):
        super().configure(node)
        release = EXAMPLES if self.is_updated or node.id in self.updated_ids else PREVIOUS
        node.program = node.tool = release / "mixed"
        node.env |= {f"CONSENSUS_GROUP__{family.upper()}__STORAGE": "disk" for family in self.on_disk}

    def redeploy(self, node):
        """Restarts a node as a deployment does. The others must serve meanwhile."""
        # `Node.stop` would read the pipes, which a caller may be using.
        node.process.terminate()
        self.case.assertEqual(node.process.wait(60), 0)
        # The process has ended, so this only closes its pipes.
        self.stop([node])
        self.await_progress()
        self.start([node])
        self.check(node)

    def roll_out(self):
        """Updates one node, rolls it back, and then updates all nodes."""
        self.check()
        self.snapshot()
        first = self.nodes[0]
        self.updated_ids = {first.id}
        self.redeploy(first)
        self.snapshot(first)
        self.updated_ids = set()
        self.redeploy(first)
        for node in self.nodes:
            self.updated_ids.add(node.id)
            self.redeploy(node)
            self.move_keys()
        self.is_updated = True
        eventually(lambda: all(node.status("diary")["framework_version"] == FRAMEWORK_VERSION for node in self.nodes))
        self.await_progress()
        self.stop(self.nodes)
        self.start(self.nodes)
        self.check()

    def move_keys(self):
        if self.sharded:
            self.await_progress()
            eventually(lambda: split_or_merge(self.any(), self.sharded, range(100)))

    def rotate_key(self, owner):
        epoch_before = owner.status("diary")["pbft"]["epoch"]
        run(owner.tool, "keys", "change", "keys", "--rotate", owner.id)
        others = [node for node in self.nodes if node is not owner]
        for node in [owner, *others]:
            node.cli("keys", "approve", "--yes")
        eventually(lambda: all(node.status("diary")["pbft"]["epoch"] > epoch_before for node in self.nodes))

    def check_doctor(self, node, *faults):
        """`doctor` must also name each node that runs another release than the called one."""
        others = [other for other in self.nodes if other.program != node.program]
        differences = [
            f"node {other.id} runs {release_of(other)}, and node {node.id} {release_of(node)}" for other in others
        ]
        if others:
            # This release has raised the version of the state that holds sagas.
            differences.append("the members of trips run different versions")
        super().check_doctor(node, *faults, *differences)

    def check(self, node=None):
        node = node or self.any()
        super().check(node)
        sent = sorted(name for caller in self.connected for name in caller.replies)
        in_diary = [name for name in node.query("names", "diary") if name.startswith(CONNECTED_PREFIX)]
        self.case.assertEqual(sorted(in_diary), sent)
        self.case.assertEqual(sorted(node.query("names", "bank/keys/remote")), sent)
        eventually(lambda: self.show(node, "carts/keys/remote")[0] == sent)


def restart(node, release):
    """Stops a node in order, and starts it with a release."""
    node.stop()
    node.program = release / "mixed"
    start([node])


class WithoutCallers(Case):
    def setUp(self):
        self.nodes = self.cluster(program="mixed")
        for node in self.nodes:
            node.program = PREVIOUS / "mixed"
            node.env["CONSENSUS_GROUP__RELAYS__STORAGE"] = "disk"
        start(self.nodes)
        self.pass_on(12, "first")
        eventually(lambda: self.nodes[0].query("names", "relays/keys/0"))

    def pass_on(self, key, name):
        """Adds a name to the relays from this key down to 0."""
        self.nodes[0].get(f"/v1/groups/relays/keys/{key}/commands/pass", {"name": name}, headers={"Consensus-Deadline": "20s"})

    def await_switch(self):
        for node in self.nodes:
            eventually(lambda node=node: all(it["framework_version"] == FRAMEWORK_VERSION for it in node.get("/v1/status")["groups"]))

    def scan(self, nodes):
        """Lists the integer keys of `relays`, and takes each page from the next node."""
        keys, cursor = [], ""
        for node in itertools.cycle(nodes):
            page = node.get(f"/v1/groups/relays/keys?limit=4{cursor}")
            keys += page["keys"]
            if page["next"] is None:
                return keys
            cursor = f"&after={page['next']}"

    def test_scan_misses_no_key_between_the_releases(self):
        by_value = [str(key) for key in range(13)]
        first, *others = self.nodes
        restart(first, EXAMPLES)
        self.assertEqual(self.scan([first, others[0]]), sorted(by_value))
        self.assertEqual(self.scan([others[0], first]), sorted(by_value))
        for node in others:
            restart(node, EXAMPLES)
        self.await_switch()
        self.assertEqual(self.scan(self.nodes), by_value)

    def test_late_rollback_is_refused_and_harms_nothing(self):
        for node in self.nodes:
            restart(node, EXAMPLES)
        self.await_switch()
        self.pass_on(0, "second")
        for node in self.nodes:
            node.stop()
            node.program = PREVIOUS / "mixed"
            node.start()
            node.process.communicate(timeout=30)
            self.assertRegex(node.log(), "CX409 .* use the release that wrote it")
            node.program = EXAMPLES / "mixed"
        start(self.nodes)
        self.assertEqual(self.nodes[0].query("names", "relays/keys/0"), ["first", "second"])


class Update(Case):
    def update_families_on_disk(self, protocol):
        scene = UpdatedScene(self, protocol, sharded=["bank"], on_disk=["bank", "relays"])
        scene.move_keys()
        scene.roll_out()
        for node in scene.nodes:
            self.assertTrue(list(node.data.glob("rows/*/rows.redb")))
        scene.check()

    def test_raft_with_families_on_disk(self):
        self.update_families_on_disk("raft")

    def test_multi_paxos_with_families_on_disk(self):
        self.update_families_on_disk("multi_paxos")

    def test_zab_with_families_on_disk(self):
        self.update_families_on_disk("zab")

    def test_old_node_cannot_replace_an_updated_one(self):
        scene = UpdatedScene(self, "raft")
        scene.roll_out()
        member = scene.nodes[0]
        old = scene.node(next(scene.ids))
        old.program = PREVIOUS / "mixed"
        old.start(join=member.peer, listen=old.peer)
        scene.await_groups(old)
        refusal = member.cli("replace", scene.nodes[2].id, old.id, old.peer, "--yes", code=1)
        self.assertRegex(refusal, "CX136 .* an earlier release")

    def test_epaxos_that_has_replaced_a_member(self):
        scene = UpdatedScene(self, "epaxos")
        scene.replace(scene.nodes[0])
        scene.roll_out()
        scene.replace(scene.nodes[0])
        scene.check()

    def test_pbft_that_has_rotated_a_key(self):
        scene = UpdatedScene(self, "pbft")
        scene.rotate_key(scene.nodes[1])
        scene.roll_out()
        scene.rotate_key(scene.nodes[2])
        scene.check()
