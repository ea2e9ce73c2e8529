"""Clusters that outlive their founders. `test_operators.py` does the same under load."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import EXAMPLES, OPS, Case, cli, eventually, kill, run, start


def decide(node, name, value):
    return node.get(f"/v1/decisions/{name}", value, method="PUT", headers={"Consensus-Deadline": "20s"})["value"]


class Directory(Case):
    def join(self, number, member, *command, env=(), **settings):
        node = self.node(number, member.program.name, **settings)
        node.env.update(env)
        node.start(join=member.peer, listen=node.peer)
        eventually(lambda: member.get("/v1/members")["waiting"])
        member.cli(*command, number, node.peer, "--yes", "--wait=40s")
        node.await_ready()
        return node

    def test_data_of_the_previous_release_whose_founders_are_gone(self):
        """The fixture of commit 3894de7 has added 7, decided a colour, and replaced two of three founders."""
        run("tar", "-xf", OPS / "tests/founders-gone.tar.xz")
        first, second, third = nodes = [self.node(number) for number in (1, 4, 5)]
        for node in nodes:
            node.settings["data"] = Path(f"n{node.id}").resolve()
            node.env["EXTRA_GROUP"] = "vault"
        # Until the last node runs this release, the new group waits, and the nodes are ready.
        start([first, second])
        self.assertEqual(second.call("add", by=1), 8)
        self.assertFalse(first.get("/v1/status")["directory"]["founded"])
        self.assertEqual(first.request("/readyz?group=vault")[0], 503)
        start([third])
        self.assertEqual(third.call("add", "vault", by=2), 2)
        self.assertEqual(third.status("vault")["members"], [1, 4, 5])

        eventually(lambda: second.get("/v1/status")["directory"]["acceptors_lost"])
        self.assertEqual(decide(second, "colour", "red"), "blue")
        self.assertIn("`accept-loss`", second.cli("decide", "size", 1, code=1))
        self.assertIn("`accept-loss`", second.cli("doctor", code=1))
        self.assertIn("Nothing was changed", second.cli("accept-loss", code=2))
        second.cli("accept-loss", "--yes")
        self.assertEqual(decide(second, "size", 2), 2)
        kill(nodes)
        start([second, third])
        self.assertEqual([decide(third, name, 3) for name in ("colour", "size")], ["blue", 2])
        self.assertEqual(third.query("get", "vault"), 2)

    def test_a_release_arrives_on_new_machines(self):
        """Each new machine hosts one more group than the one that it replaces."""
        settings = {"protocol": "multi_paxos", "placement": "threads", "decisions_protocol": "fast_paxos"}
        nodes = start(self.cluster(**settings))
        decide(nodes[0], "colour", "blue")
        self.assertIn("leave out --group", nodes[0].cli("remove", 2, "--group=shop", "--yes", code=1))
        for number in 4, 5, 6:
            old = nodes.pop(0)
            nodes.append(self.join(number, nodes[-1], "replace", old.id, env={"EXTRA_GROUP": "vault"}, **settings))
            old.kill()
        self.assertEqual(nodes[2].call("add", "vault", by=2), 2)
        self.assertEqual(nodes[2].status("vault")["members"], [4, 5, 6])
        self.assertEqual(decide(nodes[2], "colour", "red"), "blue")

    def test_the_only_node_is_replaced(self):
        """The largest value outlives it, is read by a learner, and is recovered from that learner's disk."""
        (first,) = start(self.cluster(1))
        largest = "v" * ((1 << 20) - 5)
        decide(first, "large", largest)
        second = self.join(2, first, "replace", 1)
        first.kill()
        learner = self.join(3, second, "add", "--learner")
        self.assertTrue(decide(learner, "large", "other") == largest)
        self.assertEqual([decide(node, "colour", node.id) for node in (learner, second)], [3, 3])
        kill([second, learner])
        cli("recover", learner.data, "--into=seed", "--confirm=test")
        self.assertTrue(decide(start(self.cluster(1, "seed"))[0], "large", "other") == largest)

    def test_a_program_that_decides_before_it_hosts_can_join(self):
        (first,) = start(self.cluster(1, program="agree"))
        self.assertIn("by: 1", self.join(2, first, "replace", 1).log())

    def test_eventual_groups_keep_a_voter_and_bear_a_witness(self):
        (first,) = start(self.cluster(1, program="cart"))
        self.join(2, first, "add", "--learner")
        self.assertIn("only voter with the data", first.cli("replace", 1, 2, "--yes", code=1))
        first.cli("promote", 2, "--yes")
        self.assertEqual(self.join(3, first, "add", "--witness").request("/readyz?group=carts")[0], 503)

    def test_large_decisions_are_not_written_again_and_again(self):
        (node,) = start(self.cluster(1, program="counter", journal_segment_bytes="5MiB"))
        for number in range(24):
            decide(node, number, "v" * 1_000_000)
        numbers = sorted(int(it.stem, 16) for it in node.data.glob("journal/*.journal"))
        self.assertEqual((numbers[0], len(numbers) > 9), (1, True))

    def test_a_group_of_one_founder_does_not_hold_up_a_replacement(self):
        """One founder never starts, so there is no directory when another one hosts a new group."""
        first, second, _ = self.cluster()
        start([first, second])
        first.kill()
        first.env["EXTRA_GROUP"] = "vault"
        start([first])
        third = self.join(4, first, "replace", 3, env=first.env)
        self.assertEqual(third.call("add", "vault", by=1), 1)
        self.assertEqual(third.status("vault")["members"], [1, 2, 4])

    def test_a_call_waits_until_its_eventual_group_has_begun(self):
        first, second = nodes = start(self.cluster(2, program="counter"))
        kill(nodes)
        first.program = second.program = EXAMPLES / "mixed"
        first.start()
        eventually(lambda: first.request("/v1/groups/notes")[0] == 200)
        path = "/v1/groups/carts/keys/ann/commands/put"
        with ThreadPoolExecutor() as pool:
            put = pool.submit(first.get, path, {"name": "pen"}, headers={"Consensus-Deadline": "20s"})
            late = first.request(path, {"name": "ink"}, headers={"Consensus-Deadline": "300ms"})
            self.assertEqual(late[1]["outcome"], "not_applied")
            second.start()
            put.result()
        self.assertEqual(first.query("show", "carts/keys/ann")[0], ["pen"])
