"""Backups, restores, and recovery without a majority."""

from pathlib import Path

from cluster import OPS, Case, Writer, cli, eventually, kill, run, start

ACCOUNTS = "alice bob carol dave erin frank grace heidi".split()


def balances(node):
    return [node.query("balance", f"bank/keys/{name}") for name in ACCOUNTS]


def files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


class Backup(Case):
    def restore_bank(self, file):
        node = self.node(1, "bank")
        node.env["TRANSFERS"] = "0"
        cli("backup", "restore", file, node.data)
        start([node])
        eventually(lambda: node.request("/v1/groups/bank/keys/bob/queries/balance")[0] == 200)
        unfinished = node.get("/v1/transactions?all=true")["transactions"]
        self.assertEqual([it for it in unfinished if it["state"] == "in_doubt"], [])
        found = balances(node)
        node.kill()
        self.assertEqual(sum(found), 8000)
        return tuple(found)

    def test_a_backup_during_transfers_has_the_right_total(self):
        nodes = start(self.cluster(program="bank"))
        for node in nodes:
            self.assertIn("transfers", node.process.stdout.readline())
        for number in range(6):
            self.assertIn("group 4 of 4", nodes[number % 3].cli("backup", "save", f"{number}.backup"))
        kill(nodes)
        self.assertGreater(len({self.restore_bank(f"{number}.backup") for number in range(6)}), 1)

    def test_a_backup_of_format_1_opens(self):
        self.restore_bank(OPS / "tests/bank-format-1.backup")

    def test_mistakes_change_no_file(self):
        whole = (OPS / "tests/bank-format-1.backup").read_bytes()
        later = whole[:16] + b"\3" + whole[17:]
        for content, reason in (whole[:-1], "end is missing"), (later, "later release"), (b"x" * 99, "not a backup"):
            Path("file").write_bytes(content)
            self.assertIn(reason, cli("backup", "check", "file", code=1))
            self.assertIn(reason, cli("backup", "restore", "file", "new", code=1))
        self.assertIn("is not a backup", cli("backup", "save", "file", code=1))
        Path("file").write_bytes(whole)
        self.assertIn("not empty", cli("backup", "restore", "file", ".", code=1))
        self.assertIn("CX190", cli("backup", "save", "file", code=1))
        self.assertEqual(files(Path()), {Path("file"): whole})

    def test_raft(self):
        self.restore_and_recover(3, protocol="raft")

    def test_multi_paxos(self):
        self.restore_and_recover(3, protocol="multi_paxos", placement="apart", decisions_protocol="fast_paxos")

    def test_zab(self):
        self.restore_and_recover(3, protocol="zab")

    def test_epaxos(self):
        self.restore_and_recover(3, protocol="epaxos")

    def test_pbft(self):
        cli("keys", "generate", "keys")
        self.restore_and_recover(4, protocol="pbft", keys=Path("keys").resolve())

    def restore_and_recover(self, count, **settings):
        settings["program"] = "counter"
        keys = ["--keys=keys"] if "keys" in settings else []

        def add_once(node):
            return node.get("/v1/groups/hits/commands/add", {"by": 1}, headers={"Idempotency-Key": "k"})["reply"]

        def found(seed):
            nodes = self.cluster(count, seed, **settings)
            if keys:
                self.assertIn("keys renew", run(*nodes[0].command(), code=2))
                cli("keys", "renew", "keys", "--data", nodes[0].data)
            start(nodes)
            self.assertEqual(add_once(nodes[1]), 1)
            self.assertEqual(nodes[1].get("/v1/decisions/shards", 99, method="PUT")["value"], 16)
            return nodes

        nodes = start(self.cluster(count, **settings))
        add_once(nodes[0])
        nodes[0].get("/v1/decisions/shards", 16, method="PUT")
        writer = Writer([node.http for node in nodes], "hits")
        writer.await_progress()
        before = writer.count
        nodes[2].cli("backup", "save", "backup")
        after = writer.finish()
        kill(nodes)
        cli("backup", "restore", "backup", "restored")
        nodes = found("restored")
        self.assertIn(nodes[0].query("get", "hits") - 1, range(before, after + 1))

        # The log begins at the seed in the first round, and at a snapshot in the second.
        for seed in "first", "second":
            if seed == "second":
                nodes[0].cli("snapshot", "save", "hits")
            kill(nodes)
            left = start(nodes)[0]
            self.assertIn("is running", cli("recover", left.data, code=1))
            # This node is needed for a quorum now, so its disk has what follows.
            nodes[-1].kill()
            value = left.call("add", "hits", by=10)
            left.call("add", "hits", by=0)
            left.get(f"/v1/decisions/{seed}", 5, method="PUT")
            kill(nodes)
            recover, kept = ["recover", left.data, nodes[-1].data, "--into", seed, *keys], files(left.data)
            if keys:
                self.assertIn("add --keys", cli("recover", left.data, "--drop-unusable", code=1))
                cli("recover", left.data, *keys)
            self.assertIn("not confirmed", cli(*recover, input="prod\n", code=1))
            # Under Multi-Paxos, a node that starts late has a gap in its log, and the copies complete each other.
            used = "n[13]" if settings.get("protocol") == "multi_paxos" else "n1"
            self.assertRegex(cli(*recover, input="test\n"), rf"hits +{used} .* ago +used")
            self.assertTrue(kept == files(left.data))
            nodes = found(seed)
            self.assertEqual([node.query("get", "hits") for node in nodes], [value] * count)
            self.assertEqual(nodes[0].get(f"/v1/decisions/{seed}")["value"], 5)

        if not keys:
            joiner = self.node(9, **settings)
            joiner.start(join=nodes[0].peer, listen=joiner.peer)
            eventually(lambda: nodes[0].get("/v1/members")["waiting"])
            nodes[0].cli("add", 9, "--yes")
            joiner.await_ready()
            self.assertEqual(joiner.query("get", "hits"), value)

    def test_services_outside_tell_new_sagas_from_old_ones(self):
        service, old = start(self.cluster(1) + self.cluster(1))
        gate = Path("gate").resolve()

        def await_standing(node, saga, standing):
            eventually(lambda: node.get(f"/v1/sagas/orders/{saga}")["standing"] == standing)

        def buy(node, item):
            await_standing(node, node.tell("buy", item, service.peer, "/"), "completed")

        buy(old, "before")
        running, waiting = (old.tell("buy", item, service.peer, gate) for item in ("running", "waiting"))
        old.cli("backup", "save", "backup")
        buy(old, "lost")
        old.kill()
        gate.touch()
        for seed in "first", "second":
            cli("backup", "restore", "backup", seed)
            (new,) = start(self.cluster(1, seed))
            buy(new, seed)
            await_standing(new, running, "stuck")
            new.kill()
        buy(start([new])[0], "restarted")
        self.assertIn("restored", new.cli("saga", "show", "orders", running))
        self.assertEqual(service.query("charged"), ["before", "lost", "first", "second", "restarted"])

        new.cli("saga", "retry", "orders", running, "--reason=checked")
        await_standing(new, running, "completed")
        await_standing(new, waiting, "stuck")
        new.cli("saga", "cancel", "orders", waiting, "--reason=checked")
        await_standing(new, waiting, "compensated")
        self.assertEqual(service.query("charged")[5:], ["running"])
