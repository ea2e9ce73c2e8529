"""Calls that end or block their nodes, and their runbook in docs/failures.md."""

import contextlib
import itertools
import re
import resource
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

from browser import BrowserCase, button, expect
from cluster import cli, credentials, eventually, start
from manual import blocks, commands, steps

RUNBOOK = "docs/failures.md#calls-that-end-or-block-a-node"
ACME = "charts/keys/acme"


class Supervisor(threading.Thread):
    """Restarts each node that ends, and keeps the exit codes."""

    def __init__(self, case, nodes):
        super().__init__(daemon=True)
        self.nodes, self.codes, self.is_ending = nodes, [], threading.Event()
        self.start()
        case.addCleanup(self.join)
        case.addCleanup(self.is_ending.set)

    def run(self):
        while not self.is_ending.wait(0.05):
            for node in self.nodes:
                if node.process.poll() is not None:
                    self.codes.append(node.process.returncode)
                    node.process.communicate()
                    node.start()


def repeat_until_quarantined(nodes, command):
    """Sends a command to one node after the other, as a caller would. Returns the outcome."""
    in_turn, headers = itertools.cycle(nodes), {"Idempotency-Key": "first", "Consensus-Deadline": "1s"}

    def attempt():
        status, answer = next(in_turn).request(f"/v1/groups/{ACME}/commands/{command}", {"employee": "ann"}, headers=headers)
        assert status != 200, answer
        return answer["code"] == "CX143" and answer["outcome"]

    return eventually(attempt, seconds=60)


def await_service(nodes):
    for node in nodes:
        eventually(lambda node=node: node.request("/readyz?group=charts")[0] == 200)


def quarantined_calls(node):
    return sum(map(float, re.findall(r"(?m)^consensus_quarantined_calls\S* (\S+)", node.get("/metrics"))))


class Quarantine(BrowserCase):
    def start_with_cycle(self, env=None, **settings):
        # The nodes inherit this, and so leave no core dumps.
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        nodes = self.cluster(**settings)
        for node in nodes:
            node.env.update(env or {}, CHARTS="1")
        for node in start(nodes):
            # A group fails calls only once all members have reported their release.
            eventually(lambda node=node: all(it["framework_version"] >= 9 for it in node.get("/v1/status")["groups"]))
        nodes[0].call("set_boss", ACME, employee="ann", boss="bob")
        nodes[0].call("set_boss", ACME, employee="bob", boss="ann")
        return nodes

    def test_the_runbook_for_a_command_that_overflows_the_stack(self):
        first, second, _ = nodes = self.start_with_cycle()
        doctor, listing, repair, clear, approve = (
            command.arguments for block in blocks(RUNBOOK) for step in steps(block) for command in commands(step.typed)
        )
        supervisor = Supervisor(self, nodes)
        self.assertEqual(repeat_until_quarantined(nodes, "approve"), "not_applied")
        await_service(nodes)
        self.assertEqual(set(supervisor.codes), {-signal.SIGABRT})
        ends = len(supervisor.codes)
        self.assertEqual(first.call("approve", "charts/keys/other", employee="ann"), 0)
        self.assertIn("CX143", second.cli(*approve, code=1))
        eventually(lambda: [quarantined_calls(node) for node in nodes] == [1, 1, 1])

        self.assertIn('charts has quarantined "approve" for the key "acme"', first.cli(*doctor, code=1))
        self.assertRegex(second.cli(*listing), r"charts +acme +approve\s+1 of 1")
        calls = [{"group": "charts", "key": "acme", "call": "approve"}]
        self.assertEqual(first.get("/v1/quarantine?group=charts"), {"total": 1, "calls": calls})
        row = self.open(f"http://{first.http}/console").get_by_role("row", name="acme approve")
        expect(button(row, "Clear quarantine")).to_be_visible()
        first.cli(*repair)
        self.assertEqual(second.cli(*clear), "cleared: 1\n")
        self.assertEqual(first.cli(*approve), "2\n")
        eventually(lambda: first.cli(*doctor, code=None) == "no findings\n")
        self.assertEqual(quarantined_calls(first), 0)
        self.assertEqual(len(supervisor.codes), ends)

    def test_a_query_ends_one_node_and_an_endless_command_waits_for_it(self):
        first, second, third = self.start_with_cycle(call_time_max="4s")
        others = [first, second]
        supervisor = Supervisor(self, others)
        path, headers = f"/v1/groups/{ACME}/queries/superiors?employee=ann", {"Consensus-Deadline": "20s"}
        first.cli("transfer-leader", "charts", first.id)
        with self.assertRaises(OSError):
            third.request(path, headers=headers)
        third.process.communicate()
        self.assertEqual(third.process.returncode, -signal.SIGABRT)
        for node in others:
            self.assertEqual(node.request(path, headers=headers)[1]["code"], "CX143")
        self.assertEqual(supervisor.codes, [])

        first.request(f"/v1/groups/{ACME}/commands/escalate", {"employee": "ann"}, headers={"Consensus-Deadline": "500ms"})
        eventually(lambda: re.search(r"(?m)^consensus_blocked_by_call\S* 1", second.get("/metrics")))
        self.assertIn("on node 2: a command or a query of the program, or a copy of its state, takes very long", str(second.get("/v1/findings")))
        advice = r"blocked nodes 1, 2\s.*start or repair node 3.*`(skip-entry \S+ \d+)`"
        skip = eventually(lambda: re.search(advice, first.cli("doctor", code=None), re.DOTALL))[1]
        self.assertEqual(supervisor.codes, [70, 70])
        first.await_ready()
        self.assertEqual(first.request("/readyz?group=charts")[0], 503)
        self.assertEqual(first.call("add", by=1), 1)

        eventually(lambda: "fails one call" in first.cli(*skip.split(), code=None))
        self.assertEqual(repeat_until_quarantined(others, "escalate"), "not_applied")
        await_service(others)
        self.assertEqual(first.call("escalate", "charts/keys/other", employee="ann"), "ann")

    def test_a_sink_and_a_step_stop_ending_their_node(self):
        [node] = self.start_with_cycle({"AUDITS": "1"}, count=1, call_time_max="2s")
        supervisor = Supervisor(self, [node])
        with contextlib.suppress(OSError):
            node.call("send", "desks/keys/acme", how="approve")
        refusal = "has ended or blocked this node, which no longer runs it"
        eventually(lambda: refusal in node.log())
        self.assertEqual(supervisor.codes, [-signal.SIGABRT] * 3)
        node.call("send", "desks/keys/other", how="well")
        eventually(lambda: "audited other" in node.log())

        saga = node.tell("audit", "escalate")
        self.assertEqual(node.call("add", by=1), 1)
        self.assertEqual(len(supervisor.codes), 3, "the step has delayed another group")
        eventually(lambda: refusal in node.cli("saga", "show", "orders", saga, code=None))
        self.assertEqual(supervisor.codes[3:], [70])
        harmless = node.tell("audit", "well")
        eventually(lambda: "completed" in node.cli("saga", "show", "orders", harmless))
        self.assertEqual(len(supervisor.codes), 4)

    def test_a_state_that_cannot_be_copied_stops_ending_its_node(self):
        [node] = self.start_with_cycle({"AUDITS": "1"}, count=1, digest_every="1s")
        supervisor = Supervisor(self, [node])
        desk = "/v1/groups/desks/keys/acme/commands"
        with contextlib.suppress(OSError):
            node.request(f"{desk}/pile_up", {"sheets": 3_000_000}, headers={"Consensus-Deadline": "20s"})
        eventually(lambda: node.request(f"{desk}/send", {"how": "well"})[1].get("code") == "CX143", seconds=60)
        eventually(lambda: "cannot store a snapshot of desks" in node.cli("doctor", code=None))
        node.call("send", "desks/keys/other", how="well")
        self.assertEqual(set(supervisor.codes), {-signal.SIGABRT})
        self.assertLessEqual(len(supervisor.codes), 5)

    def test_a_call_to_an_eventual_group_ends_one_node(self):
        first, second, third = self.start_with_cycle({"AUDITS": "1"}, call_time_max="6s")
        path, headers = "/v1/groups/tallies/keys/acme/commands/count", {"Consensus-Deadline": "20s"}
        with self.assertRaises(OSError):
            third.request(path, {"how": "approve"}, headers=headers)
        self.assertEqual(second.request(path, {"how": "approve"}, headers=headers)[1]["code"], "CX143")

        with ThreadPoolExecutor() as pool:
            endless = pool.submit(first.request, path, {"how": "escalate"}, headers=headers)
            eventually(lambda: first.request("/readyz")[0] == 503)
            repeat = pool.submit(second.request, path, {"how": "escalate"}, headers=headers)
            # A later write to the key waits behind the repeat.
            eventually(lambda: second.request(path, {"how": "well"}, headers={"Consensus-Deadline": "500ms"})[0] != 200)
            self.assertEqual(repeat.result()[1]["code"], "CX143")
            self.assertIsInstance(endless.exception(), OSError)
        first.process.communicate()
        self.assertEqual(first.process.returncode, 70)
        second.call("count", "tallies/keys/acme", how="well")

    def test_only_callers_that_may_list_keys_see_a_quarantined_one(self):
        cli("tls", "init")
        cli("tls", "client", "tls", "reader", "--role=read")
        node = self.node(1, call_time_max="2s")
        node.env["CHARTS"] = "1"
        node.secure()
        start([node])[0].call("set_boss", ACME, employee="ann", boss="ann")
        Supervisor(self, [node])
        repeat_until_quarantined([node], "escalate")
        for path in ("/v1/findings", "/v1/quarantine?group=charts"):
            eventually(lambda path=path: "acme" in str(node.request(path)))
            self.assertNotIn("acme", str(node.request(path, tls=credentials("tls/reader"))))
        self.assertIn("escalate", str(node.get("/v1/findings", tls=credentials("tls/reader"))))
