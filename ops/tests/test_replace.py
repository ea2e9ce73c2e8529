"""Replaces dead machines under load, until none of the first ones is left.

Beside the groups of each test's protocol, the program has a family under Raft and two eventual ones.
"""

import shutil
from pathlib import Path

from cluster import Case, Writer, cli, eventually, kill, start

CART = "/v1/groups/carts/keys/ann"


class Replace(Case):
    def replace_all_founders(self, size=3, **settings):
        founders = start(self.cluster(size, program="mixed", **settings))
        successors = [self.node(size + founder.id, "mixed", **settings) for founder in founders]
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
            if "keys" in settings:
                cli("keys", "change", settings["keys"], "--remove", dead.id, "--add", new.id)
                for member in members[:-1]:
                    member.cli("keys", "approve", "--yes")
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
            self.assertEqual([len(node.query("names", state)) for node in members], [count] * size)
        last = members[-1]
        self.assertEqual(last.status("diary")["members"], [node.id for node in successors])
        self.assertEqual(last.get(f"{CART}/queries/show")["reply"][0], [str(node.id) for node in founders])
        self.assertEqual(last.get("/v1/decisions/color")["value"], 7)

        def commit():
            # A restarted node is ready before it has read the directory, and until then asks to be called again.
            answer = last.tell("paxos_commit", successors[0].id, successors[1].id)
            return "does not know the acceptors yet" not in answer and answer

        self.assertEqual(eventually(commit), "0 0")

    def test_raft(self):
        self.replace_all_founders(protocol="raft")

    def test_multi_paxos(self):
        self.replace_all_founders(protocol="multi_paxos")

    def test_zab(self):
        self.replace_all_founders(protocol="zab")

    def test_epaxos(self):
        self.replace_all_founders(protocol="epaxos")

    def test_pbft(self):
        cli("keys", "generate", "keys")
        self.replace_all_founders(size=4, protocol="pbft", keys=Path("keys").resolve())
