"""The examples under the protocols that are Cargo features, while nodes are killed."""

import test_backup
from cluster import Case, Writer, eventually, run, start


class Zab(Case):
    protocol = "zab"
    refused_settings = ({"lease": "true"},)

    def found(self, program):
        return start(self.cluster(program=program, protocol=self.protocol, snapshot_every=20))

    def kill_in_turn(self, nodes, check):
        for node in reversed(nodes):
            node.kill()
            check(nodes[node.id % 3])
            start([node])

    def test_counter_applies_each_command_once(self):
        nodes = self.found("counter")
        writers = [Writer([it.http for it in nodes], "hits") for _ in range(3)]
        self.kill_in_turn(nodes, lambda _: [it.await_progress() for it in writers])
        count = sum(it.finish() for it in writers)
        self.assertEqual([it.query("get", "hits") for it in nodes], [count] * 3)

    def test_kv_keeps_its_values(self):
        former = []
        self.kill_in_turn(self.found("kv"), lambda node: former.append(node.call("put", "kv", key="k", value=str(node.id))))
        self.assertEqual(former, [None, "1", "3"])

    def test_bank_keeps_its_total(self):
        nodes = self.found("bank")
        self.assertIn("transfers", nodes[0].process.stdout.readline())
        calls = [{"group": "bank", "key": it, "call": "balance"} for it in test_backup.ACCOUNTS]

        def check(node):
            balances = eventually(lambda: node.request("/v1/transactions", {"calls": calls})[1].get("replies"))
            self.assertEqual(sum(balances), 8000)

        self.kill_in_turn(nodes, check)

    def test_what_the_protocol_lacks_is_refused_at_start(self):
        for setting in self.refused_settings:
            node = self.node(1, "bank", protocol=self.protocol, **setting)
            node.init()
            self.assertRegex(run(*node.command(), code=None), f"{self.protocol} .*use raft")

    def test_joining(self):
        first = start(self.cluster(program="bank", protocol=self.protocol, groups=2))[0]
        new = self.node(4, "bank", protocol=self.protocol, join=first.peer)
        new.start(listen=new.peer)
        eventually(lambda: "n4 waits" in first.cli("members"))
        first.cli("add", 4, new.peer, "--yes")
        self.assertEqual(eventually(lambda: new.status("bank.2-of-2")["members"][3:]), [4])


class EPaxos(Zab):
    protocol = "epaxos"
    refused_settings = ({"lease": "true"}, {"sharding": "hash"})

    def test_a_family_applies_each_command_once(self):
        nodes = self.cluster(program="bank", protocol="epaxos", groups=1, snapshot_every=20, digest_every="1s")
        for node in nodes:
            node.env["TRANSFERS"] = "0"
        addresses = [it.http for it in start(nodes)]
        writers = [Writer(addresses, f"bank/keys/{key}", command=("deposit", {"cents": 1})) for key in "aab"]
        self.kill_in_turn(nodes, lambda _: [it.await_progress() for it in writers])
        nodes[1].cli("backup", "save", "backup")
        first, second, third = (it.finish() for it in writers)
        for node in nodes:
            self.assertEqual([node.query("balance", f"bank/keys/{key}") for key in "ab"], [first + second, third])
            self.assertEqual(eventually(lambda it=node: it.status("bank.1-of-1")["comparison"])["result"], "agrees")
        self.assertIn("took the fast path", nodes[2].cli("status"))
        self.assertRegex(nodes[2].get("/metrics"), r"epaxos_fast_instances\S+ [1-9]")

    def test_there_are_no_learners_and_no_leader(self):
        node = self.found("counter")[0]
        self.assertIn("has no learners", node.cli("add", 4, "127.0.0.1:1", "--learner", "--yes", code=1))
        self.assertIn("has no learners", node.cli("demote", 3, "--yes", code=1))
        self.assertIn("has no leader", node.request("/v1/groups/hits/transfer", {"to": 2})[1]["detail"])
        self.assertEqual(node.status("hits")["members"], [1, 2, 3])
