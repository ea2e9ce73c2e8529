"""What `doctor` and `/readyz` say about faults of other nodes, and how a node handles signals."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

from cluster import EXAMPLES, Case, cli, eventually, kill, run, start
from manual import blocks


def await_finding(node, *texts):
    """Returns the first output of `doctor` that has all texts."""

    def ask():
        said = node.cli("doctor", code=None)
        return all(text in said for text in texts) and said

    return eventually(ask)


def await_unready(node, text):
    eventually(lambda: text in node.request("/readyz")[1])


class Doctor(Case):
    def pbft_cluster(self):
        cli("keys", "generate", "keys")
        return start(self.cluster(4, program="counter", protocol="pbft", keys=Path("keys").resolve()))

    def test_clocks_that_stop_pbft(self):
        first, _, *wrong = self.pbft_cluster()
        first.call("add", "hits", by=1)
        for node in wrong:
            (node.home / "clock-is-behind").touch()
        await_unready(first, "clocks")
        # During a view change, the finding is that the group has no leader.
        await_finding(first, "the clock of node 4 is 60.", "hits cannot commit")
        for node in wrong:
            (node.home / "clock-is-behind").unlink()
        self.assertEqual(first.call("add", "hits", by=1), 2)
        await_finding(first, "no findings")
        applied = first.status("hits")["applied"]
        first.cli("doctor")
        self.assertEqual(first.status("hits")["applied"], applied)

    def test_the_runbook_for_a_pbft_node_without_its_disk(self):
        first, second, third, lost = self.pbft_cluster()
        await_finding(first, "no findings")
        first.call("add", "hits", by=5)
        lost.kill()
        shutil.rmtree(lost.data)
        lost.start()
        for node in first, lost:
            self.assertNotIn("`recover", await_finding(node, "docs/pbft.md#members"))
        lost.kill()
        change_keys, replace = blocks("docs/pbft.md#replacing-a-node", "sh")[:2]
        environment = {"PATH": f"{EXAMPLES}:{os.environ['PATH']}"}
        for node in first, second, third:
            replace = replace.replace(f"n{node.id}:4701", node.http)
        run("bash", "-ec", change_keys, env=environment)
        self.assertIn("1 of the 3 necessary approvals", first.cli("keys", "approve", "--yes"))
        await_finding(first, "node 1 has approved epoch 2, which is not in force yet")
        new = self.node(5, "counter", protocol="pbft", keys=Path("keys").resolve())
        new.start(join=first.peer, listen=new.peer)
        # On a busy machine, a debug build takes longer to start than `replace` waits for it.
        eventually(lambda: "started node=n5" in new.log())
        run("bash", "-ec", replace, env=environment)
        await_finding(first, "no findings")
        second.kill()
        self.assertEqual(first.call("add", "hits", by=1), 6)

    def test_two_rotations_at_once(self):
        cli("keys", "generate", "keys")
        shutil.copytree("keys", "other")
        nodes = self.cluster(4, program="counter", protocol="pbft", keys=Path("keys").resolve())
        loser = nodes[3]
        loser.settings["keys"] = Path("other").resolve()
        start(nodes)
        cli("keys", "change", "other", "--rotate", 4)
        loser.cli("keys", "approve", "--yes")
        cli("keys", "change", "keys", "--rotate", 1)
        for node in nodes[:3]:
            node.cli("keys", "approve", "--yes")
        await_finding(loser, "nodes 4 and 1 have different public.json files for epoch 2")
        shutil.copy("keys/public.json", "other")
        self.assertIn("had approved another file for epoch 2", loser.cli("keys", "approve", "--yes"))
        await_finding(loser, "no findings")
        # A restart does not bring the retired key of node 1 back.
        loser.kill()
        cli("keys", "change", "other", "--back-to", 1)
        self.assertIn("a key that is retired", run(*loser.command(), code=2))

    def test_joiners_that_are_refused(self):
        (member,) = start(self.cluster(1))
        other_cluster, other_protocol = self.node(2), self.node(3)
        other_cluster.start(join=member.peer, listen=other_cluster.peer, cluster="other")
        other_protocol.start(join=member.peer, listen=other_protocol.peer, protocol="multi_paxos")
        await_unready(other_cluster, "check --cluster")
        said = await_finding(member, "start it with --protocol raft")
        self.assertIn('n2 belongs to cluster "other"', said)
        self.assertNotIn("`add 3", said)
        self.assertNotIn("`recover", other_protocol.cli("doctor", code=1))

    def test_founders_with_different_protocols(self):
        first, _, third = nodes = self.cluster(program="counter")
        third.settings["protocol"] = "multi_paxos"
        for node in nodes:
            node.start()
        for node in first, third:
            said = await_finding(node, "raft on node 1, raft on node 2, multi_paxos on node 3")
            self.assertNotRegex(said, "cannot be reached|`recover")

    def test_config_check_refuses_what_the_start_refuses(self):
        peers = "--peers=" + ",".join(f"{number}=127.0.0.1:{4800 + number}" for number in range(1, 5))
        refused = {
            "--protocol=pbft": "keys",
            "--protocol=epaxos --sharding=hash": "sharding",
            "--groups=100000": "groups",
            "--tls-dir=missing": "missing",
        }
        for number, (flags, reason) in enumerate(refused.items()):
            settings = ["--cluster=test", "--id=1", f"--data={number}", peers, *flags.split()]
            run(EXAMPLES / "pages", "init", f"--data={number}")
            for verb in ["config", "check"], ["serve"]:
                self.assertIn(reason, run(EXAMPLES / "pages", *verb, *settings, code=2))

    def test_config_check_compares_the_settings_with_the_data(self):
        (node,) = start(self.cluster(1, program="pages"))
        check = [node.program, "config", "check", *node.command()[2:]]
        run(*check, "--protocol=raft", "--groups=4", "--sharding=hash")
        node.kill()
        for name, value in ("protocol", "zab"), ("groups", 2), ("sharding", "range"):
            self.assertIn(f"another value of `{name}`", run(*check, f"--{name}={value}", code=2))
        shutil.rmtree(node.data / "journal")
        self.assertIn("is missing", run(*check, code=None))

    def test_advice_for_a_lost_journal_mentions_the_keys(self):
        first, *_ = nodes = self.pbft_cluster()
        first.call("add", "hits", by=1)
        kill(nodes)
        shutil.rmtree(first.data / "journal")
        self.assertIn("a new key and --join, as in docs/pbft.md#members", run(*first.command(), code=None))

    def test_one_group_with_too_few_voters(self):
        first = start(self.cluster())[0]
        first.cli("demote", 3, "--group=shop", "--yes")
        await_finding(first, "`add ID --group shop`")
        first.cli("add", 3, "--group=shop", "--yes")
        await_finding(first, "no findings")

    def test_full_disks_of_the_peers_and_a_lost_majority(self):
        first, *others = start(self.cluster())
        first.cli("transfer-leader", "shop", 1)
        for node in others:
            (node.home / "disk-is-full").touch()
        first.request("/v1/groups/shop/commands/add", {"by": 1}, headers={"Consensus-Deadline": "500ms"})
        await_unready(first, "not ready")
        self.assertNotIn("`recover", await_finding(first, "the disk of node 3 is full"))
        kill(others)
        self.assertNotIn("`replace", await_finding(first, "`recover DIR`"))


class Signals(Case):
    def test_process_1_ends_while_it_starts(self):
        os.mkfifo("config")
        parent = subprocess.Popen(["unshare", "--pid", "--kill-child", *self.node(1).command(), "--config=config"])
        self.addCleanup(parent.kill)
        with open("config", "w"):
            child = Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text()
            os.kill(int(child), signal.SIGTERM)
            self.assertEqual(parent.wait(20), 0)

    def test_a_program_ends_before_it_runs_its_node(self):
        node = self.cluster(program="agree", shutdown_grace="200ms")[0]
        node.start()
        eventually(lambda: node.request("/livez"))
        node.stop(20)

    def test_a_hangup_ends_no_node(self):
        (node,) = start(self.cluster(1))
        node.process.send_signal(signal.SIGHUP)
        self.assertEqual(node.call("add", by=1), 1)
