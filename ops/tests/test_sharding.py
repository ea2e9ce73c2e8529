"""Sharded families on clusters that grow, shrink and lose nodes."""

import collections
import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

from cluster import Case, cli, eventually, kill, run, split_or_merge, start

ACCOUNTS, CENTS = [f"account{it}" for it in range(100)], 10**6


class Sharded(Case):
    def found(self, count, program="pages", seed=None, **settings):
        self.settings = dict(program=program, **{"sharding": "hash", **settings})
        self.nodes = [self.prepare(it) for it in self.cluster(count, seed, **self.settings)]
        return start(list(self.nodes))

    def prepare(self, node):
        node.env["TRANSFERS"], node.settings["zone"] = "0", f"zone{node.id % 3}"
        return node

    def join(self, number, *verb):
        node = self.prepare(self.node(number, **self.settings))
        node.start(join=self.nodes[0].peer, listen=node.peer)
        eventually(lambda: node.get("/v1/status").get("families"))
        self.nodes[0].cli(*(verb or ["add"]), node.id, node.peer, "--yes")
        self.nodes = [*self.nodes, node]
        return node

    def send(self, path, body=None, key=None, **options):
        """Repeats a request at any node until it is answered."""

        def attempt():
            headers = {"Idempotency-Key": key} if key else {}
            status, answer = random.choice(self.nodes).request(path, body, headers=headers, **options)
            return status < 500 and (status, answer)

        status, answer = eventually(attempt, seconds=120)
        self.assertEqual(status, 200, answer)
        return answer

    def put(self, keys, text="text"):
        """Writes each key once, however often it is called."""
        with ThreadPoolExecutor(8) as pool:
            path = "/v1/groups/pages/keys/{}/commands/put"
            replies = pool.map(lambda key: self.send(path.format(key), {"text": text}, "once")["reply"], keys)
            self.assertEqual(set(replies), {1})

    def scan(self, path="pages/scan/edits"):
        found, after = [], ""
        while True:
            page = self.send(f"/v1/groups/{path}{after}")
            found += zip(page["keys"], page["replies"], strict=True)
            if page["next"] is None:
                return found
            after = f"?after={page['next']}"

    def crash(self):
        kill(victims := [random.choice(self.nodes)])
        start(victims)

    def await_rest(self):
        """Waits until each region has a leader, and three replicas on running nodes."""
        ids, last = {it.id for it in self.nodes}, []

        def is_at_rest():
            last[:] = [found := self.nodes[0].get("/v1/regions")]
            is_whole = all(
                it["leader"] and not it["moving"] and len(it["nodes"]) == min(3, len(ids)) and {*it["nodes"]} <= ids
                for it in found["regions"]
            ) and all(it["serves"] and not it["hand_over"] for it in found["regions"])
            return all(it["is_placed"] for it in found["families"]) and is_whole and found

        try:
            return eventually(is_at_rest, seconds=120)
        except AssertionError:
            self.fail(last)


class Bank(Sharded):
    def transfer(self, caller):
        """Returns what the acknowledged transfers have added to each account."""
        added = collections.Counter()
        for number in itertools.takewhile(lambda _: not self.is_over.wait(0.02), itertools.count()):
            keys, arguments = random.sample(ACCOUNTS, 2), {"cents": random.randint(1, 99)}
            names = zip(keys, ["withdraw", "deposit"], strict=True)
            calls = [{"group": "bank", "key": key, "call": name, "arguments": arguments} for key, name in names]
            self.send("/v1/transactions", {"calls": calls, "timeout": "2s"}, f"{caller}-{number}")
            added.update({keys[0]: -arguments["cents"], keys[1]: arguments["cents"]})
        return added

    def check_total(self):
        calls = [{"group": "bank", "key": it, "call": "balance"} for it in ACCOUNTS]
        self.assertEqual(sum(self.send("/v1/transactions", {"calls": calls})["replies"]), CENTS * len(ACCOUNTS))

    def test_backups_are_whole_while_ranges_move(self):
        nodes = self.found(3, "bank", sharding="range", protocol="multi_paxos", snapshot_every=50, regions_linger="1s")
        for account in ACCOUNTS:
            self.send(f"/v1/groups/bank/keys/{account}/commands/open", {"cents": CENTS})
        self.is_over = threading.Event()
        pool = self.enterContext(ThreadPoolExecutor(3))
        self.addCleanup(self.is_over.set)
        callers = pool.map(self.transfer, range(2))
        moves = pool.submit(lambda: [eventually(lambda: split_or_merge(nodes[0], ["bank"], ACCOUNTS)) for _ in range(8)])
        while not moves.done():
            nodes[1].cli("backup", "save", "backup")
            self.check_total()
        moves.result()
        # Each disk gets a gap, which `recover` must fill from the others.
        for node in nodes:
            node.kill()
            self.send("/v1/groups/bank/keys/account0/commands/deposit", {"cents": 0})
            start([node])
        self.is_over.set()
        added = list(callers)
        kill(nodes)
        cli("backup", "restore", "backup", "restored")
        cli("recover", *(it.data for it in nodes), "--into=recovered", "--confirm=test")
        for seed in "restored", "recovered":
            kill(self.nodes)
            [node] = self.found(1, "bank", seed, sharding="range")
            node.cli("regions", "split", "bank", "--at=account55a")
            self.check_total()
        self.assertEqual(dict(self.scan("bank/scan/balance")), {key: CENTS + sum(it[key] for it in added) for key in ACCOUNTS})


class Pages(Sharded):
    def test_a_family_splits_and_merges_by_itself(self):
        nodes = self.found(4, sharding="range", regions_split_bytes="500KiB", regions_merge_after="1s", regions_linger="1s")
        for first in range(0, 100, 25):
            self.put(ACCOUNTS[first : first + 25], "t" * 25_000)
            self.crash()
        eventually(lambda: len(self.await_rest()["regions"]) >= 5, seconds=120)
        self.put(ACCOUNTS, "t" * 25_000)
        self.assertEqual(self.scan(), sorted((it, 1) for it in ACCOUNTS))
        nodes[3].kill()
        for key in ACCOUNTS[2:]:
            self.send(f"/v1/groups/pages/keys/{key}", method="DELETE")
        eventually(lambda: len(nodes[0].get("/v1/regions")["regions"]) == 1, seconds=120)
        start(nodes[3:])
        # Each node also has the directory.
        eventually(lambda: sum(len(list((it.data / "snapshots").iterdir())) for it in nodes) == 3 + 4)
        self.put(["large"], "t" * 1_048_000)
        eventually(lambda: 'the key "large" alone' in nodes[3].cli("doctor", code=None))
        eventually(lambda: len(self.await_rest()["regions"]) == 2)
        self.assertEqual(self.scan(), [(it, 1) for it in [*ACCOUNTS[:2], "large"]])

    def test_a_family_that_has_not_begun_can_be_corrected(self):
        first, second = self.found(2)
        for node, groups in (first, 2), (first, 3), (second, 3):
            self.put(ACCOUNTS)
            first.cli("backup", "save", "backup")
            node.kill()
            node.env |= {"FAMILIES": "pages,drafts", "CONSENSUS_GROUP__DRAFTS__GROUPS": str(groups)}
            start([node])
        self.assertEqual(len(self.await_rest()["regions"]), 4 + 3)

    def test_a_family_is_converted_and_a_node_returns_to_a_region(self):
        nodes = self.found(4, sharding="fixed", protocol="multi_paxos", placement="apart", snapshot_every=10)
        self.put(ACCOUNTS)
        for node in nodes:
            node.kill()
            node.start(sharding="hash")
            node.await_ready()
        self.await_rest()
        nodes[0].cli("regions", "pause")
        region = self.await_rest()["regions"][0]
        old, new = region["leader"], ({1, 2, 3, 4} - {*region["nodes"]}).pop()
        for pair in [(old, new), (new, old)] * 2:
            nodes[0].cli("regions", "move", region["name"], *pair)
        kill(nodes)
        self.assertIn("cannot be undone", run(*(str(it).replace("=hash", "=fixed") for it in nodes[0].command()), code=2))
        del nodes[0].settings["sharding"]
        start(nodes)
        self.put(ACCOUNTS)
        self.assertEqual(self.scan(), sorted((it, 1) for it in ACCOUNTS))
        # Each node also has the directory.
        self.assertEqual(sum(len(list((it.data / "snapshots").iterdir())) for it in nodes), 4 * 3 + 4)
        nodes[0].cli("regions", "resume")
        nodes[0].cli("drain", 4, "--wait=1ms", code=3)
        nodes[0].cli("remove", 4, "--yes")
        self.nodes = nodes[:3]
        self.await_rest()

    def test_regions_serve_without_the_directory_and_are_restored(self):
        nodes = self.found(6, groups=16)
        self.put(ACCOUNTS, "t" * 200_000)
        nodes[0].cli("regions", "pause")
        self.await_rest()
        regions = {key: nodes[0].get(f"/v1/regions/pages?key={key}") for key in ACCOUNTS}
        nodes[0].cli("backup", "save", "backup")
        kill(nodes)
        self.nodes = start(nodes[:3])
        served = [key for key, it in regions.items() if len({*it["nodes"]} & {1, 2, 3}) > 1]
        self.put(served, "t" * 200_000)
        lost = next(it for it in ACCOUNTS if it not in served)
        answer = nodes[0].request(f"/v1/groups/pages/keys/{lost}/queries/edits", headers={"Consensus-Deadline": "100ms"})
        self.assertEqual(answer[1]["code"], "CX101")
        self.assertIn("regions of pages have no leader", nodes[0].cli("doctor", code=1))
        kill(nodes)

        self.assertIn("no disk has a replica", cli("recover", nodes[0].data, "--into=no", "--confirm=test", code=1))
        cli("recover", *(it.data for it in nodes[1:]), "--into=recovered", "--confirm=test")
        cli("backup", "restore", "backup", "restored")
        for count, seed in (1, "recovered"), (4, "restored"):
            self.found(count, seed=seed, groups=16)
            self.await_rest()
            self.assertEqual(self.scan(), sorted((it, 1) for it in ACCOUNTS))
            kill(self.nodes)

    def test_what_cannot_be_sharded_is_refused(self):
        cli("keys", "generate", "keys")
        for program, settings, reason in [
            ("cart", {}, "an eventual family"),
            ("pages", {"protocol": "pbft", "keys": "keys"}, "each node stores all groups"),
            ("pages", {"priority": 1}, "chooses its leaders"),
        ]:
            node = self.cluster(4, program=program, sharding="hash", **settings)[0]
            node.init()
            self.assertIn(reason, run(*node.command(), code=2))
        [first] = self.found(1)
        self.put(ACCOUNTS)
        other = self.node(2, "pages")
        other.start(join=first.peer, listen=other.peer)
        eventually(lambda: "--sharding hash" in first.cli("add", 2, other.peer, "--yes", code=None))
        self.assertIn("no witnesses", first.cli("add", 2, other.peer, "--witness", "--yes", code=None))
        self.assertIn("`add` a node first", first.cli("drain", 1, code=None))
        self.nodes = [self.join(3, "replace", 1)]
        first.kill()
        self.assertEqual(len(self.scan()), len(ACCOUNTS))
