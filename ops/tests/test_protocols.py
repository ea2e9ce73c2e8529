"""The examples under the protocols that are Cargo features, while nodes are killed."""

import test_backup
from cluster import Case, Writer, eventually, run, start


class Zab(Case):
    protocol = "zab"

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
        for setting in {"lease": "true"}, {"sharding": "hash"}:
            node = self.node(1, "bank", protocol=self.protocol, **setting)
            self.assertRegex(run(*node.command(), code=None), f"{self.protocol} .*use raft")
