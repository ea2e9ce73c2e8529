"""Replaces dead machines under load, until none of the first ones is left.

Beside the groups of each test's protocol, the program has a family under Raft and two eventual ones.
"""

import shutil

from cluster import Case, Writer, eventually, kill, start

CART = "/v1/groups/carts/keys/ann"


class Replace(Case):
    def replace_all_founders(self, **settings):
        founders = start(self.cluster(program="mixed", **settings))
        successors = [self.node(number, "mixed", **settings) for number in (4, 5, 6)]
        addresses = [node.http for node in founders + successors]
        writers = {
            "diary": Writer(addresses, "diary", command=("write", {"name": "a"})),
            "bank/keys/ann": Writer(addresses, "bank/keys/ann", command=("book", {"name": "a"})),
        }
        founders[0].cli("decide", "color", "7")
        members = list(founders)
        for dead, new in zip(founders, successors, strict=True):
            dead.get(f"{CART}/commands/put", {"name": str(dead.id)}, headers={"Consensus-Write": "quorum"})
            dead.kill()
            shutil.rmtree(dead.data)
            members = [*members[1:], new]
            new.start(join=members[0].peer, listen=new.peer)
            eventually(lambda asked=members[0]: asked.get("/v1/members")["waiting"])
            members[0].cli("replace", dead.id, new.id, "--yes")
            new.await_ready()
            for writer in writers.values():
                writer.await_progress()

        counts = {state: writer.finish() for state, writer in writers.items()}
        kill(members)
        start(members)
        for state, count in counts.items():
            self.assertEqual([len(node.query("names", state)) for node in members], [count] * 3)
        last = members[-1]
        self.assertEqual(last.status("diary")["members"], [4, 5, 6])
        self.assertEqual(last.get(f"{CART}/queries/show")["reply"][0], ["1", "2", "3"])
        self.assertEqual(last.get("/v1/decisions/color")["value"], 7)
        self.assertEqual(last.tell("paxos_commit", 4, 5), "0 0")

    def test_raft(self):
        self.replace_all_founders(protocol="raft")

    def test_multi_paxos(self):
        self.replace_all_founders(protocol="multi_paxos")

    def test_zab(self):
        self.replace_all_founders(protocol="zab")

    def test_epaxos(self):
        self.replace_all_founders(protocol="epaxos")
