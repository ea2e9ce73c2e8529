"""Workflows in real processes: the example `billing`, and the fixture's shipments."""

import collections
import contextlib
import http.client
import http.server
import itertools
import json
import subprocess
import threading

from browser import BrowserCase, expect
from cluster import PORTS, cli, eventually, kill, run, start

MARKUP = '<img src=x onerror="alert(1)">/?#%&'


def count(node, workflow, index, value):
    return node.request(f"/v1/groups/{workflow}/indexes/{index}/count?equal={value}")[1].get("count")


class Provider(http.server.BaseHTTPRequestHandler):
    """Takes each order, but answers only its second request."""

    def do_POST(self):
        with contextlib.suppress(OSError, ValueError):
            order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.server.requests[self.path, order["id"]] += 1
            self.send_response_only(200 if self.server.requests[self.path, order["id"]] > 1 else 503)
            self.end_headers()


class Workflows(BrowserCase):
    def start_billing(self, **settings):
        provider = http.server.ThreadingHTTPServer(("127.0.0.1", next(PORTS)), Provider)
        provider.requests = collections.Counter()
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        self.addCleanup(provider.server_close)
        self.addCleanup(provider.shutdown)
        nodes = self.cluster(program="billing", **settings)
        for node in nodes:
            node.env["PROVIDER_URL"] = f"http://127.0.0.1:{provider.server_port}"
        return start(nodes), provider.requests

    def test_billing_survives_kills_and_a_restore(self):
        nodes, requests = self.start_billing()
        invoices = [f"{node.id}-{number}" for node in nodes for number in range(10)]
        for node in nodes:
            for invoice in invoices[10 * (node.id - 1) :][:10]:
                node.call("open", f"invoices/keys/{invoice}", cents=900)
            node.kill()
            start([node])
        first = nodes[0]
        eventually(lambda: count(first, "collections", "status", "waiting") == len(invoices))
        for invoice in invoices:
            with contextlib.closing(http.client.HTTPConnection(first.http)) as webhook:
                webhook.request("POST", "/webhooks/paid", invoice)
                self.assertEqual(webhook.getresponse().status, 200)
        for invoice in invoices:
            self.assertEqual(first.get(f"/v1/groups/collections/keys/{invoice}/result"), {"status": "completed", "output": True})
        self.assertEqual(set(requests), {("/charges", f"{invoice}/1") for invoice in invoices})

        first.cli("workflow", "start", "refunds", "back", '{"invoice":"1-0","cents":400}')
        first.cli("backup", "save", "backup")
        kill(nodes)
        cli("backup", "restore", "backup", "restored")
        (node,), requests = self.start_billing(count=1, seed="restored")
        node.cli("resume")
        node.cli("workflow", "signal", "refunds", "back", "approval", "true")
        self.assertEqual(node.cli("workflow", "wait", "refunds", "back", "--timeout=1s", code=3), "held\n")
        self.assertIn('consensus_runs_held{group="refunds"} 1', node.get("/metrics"))
        self.assertEqual(requests, {})
        self.assertEqual(node.cli("workflow", "release", "refunds", "--all"), "accepted: 1\n")
        self.assertEqual(node.cli("workflow", "wait", "refunds", "back"), "true\n")
        self.assertEqual(node.query("view", "invoices/keys/1-0")["refunded_cents"], 400)

    def test_operators_steer_children_questions_and_schedules(self):
        (node,), requests = self.start_billing(count=1)
        node.call("open", "invoices/keys/fee", cents=900)
        eventually(lambda: count(node, "collections", "status", "waiting") == 1)
        ask = ["workflow", "ask", "collections", "fee", "postpone", "10"]
        self.assertEqual([node.cli(*ask, "--idempotency-key=first") for _ in range(2)], ["true\n"] * 2)
        self.assertEqual(node.query("progress", "collections/keys/fee")["value"], "charge 1 of 3")
        self.assertIn("signal is unknown", node.cli("workflow", "signal", "collections", "fee", "postpone", "1", code=1))

        self.assertEqual(node.cli("workflow", "pause", "collections", "--all"), "accepted: 1\n")
        self.assertIn("paused", node.cli("workflow", "list", "collections"))
        self.assertIn("has not answered yet", node.cli(*ask, "--idempotency-key=second", "--timeout=100ms", code=3))
        node.kill()
        start([node])
        node.cli("workflow", "resume", "collections", "fee")
        self.assertEqual(node.cli(*ask, "--idempotency-key=second"), "false\n")

        node.cli("workflow", "start", "refunds", "early", '{"invoice":"fee","cents":400}')
        node.cli("workflow", "signal", "refunds", "early", "approval", "true")
        self.assertIn("a child has failed: only 0 cents", node.cli("workflow", "wait", "refunds", "early", code=1))
        self.assertIn("parent:   refunds early", node.cli("workflow", "show", "paybacks", "refund:early"))
        refusal = node.cli("workflow", "retry", "paybacks", "refund:early", code=1)
        self.assertIn("if the parent has failed too, retry that", refusal)
        self.assertEqual(node.cli("workflow", "retry", "refunds", "--all", "--failed"), "accepted: 1\n")

        def subscribe(cron, code=0):
            schedule = json.dumps({"cron": cron, "zone": "Asia/Kolkata", "input": {"cents": 5}})
            return node.cli("workflow", "start", "subscriptions", "ada", schedule, code=code)

        self.assertIn("is no cron expression", subscribe("monthly", code=1))
        subscribe("* * * * * *")
        eventually(lambda: any(order.startswith("ada@") and "+05:30" in order for _, order in list(requests)))

    def test_steps_write_once_while_leaders_are_killed_and_updated(self):
        address, sql = self.start_postgres()
        sql("CREATE TABLE steps (key text PRIMARY KEY, run text, step text)")
        nodes = self.cluster()
        for node in nodes:
            node.env.update(SHIPMENTS="first", DEPOT=address)
        first, numbers = start(nodes)[0], itertools.count()
        for node in nodes:
            node.cli("transfer-leader", "shipments", node.id)
            for number in itertools.islice(numbers, 5):
                node.call("start", f"shipments/keys/{number}", input={"parcels": 6})
            eventually(lambda number=number: sql(f"SELECT 1 FROM steps WHERE run = '{number}'"))
            node.kill()
            node.env["SHIPMENTS"] = "second"
            start([node])
        eventually(lambda: first.log().count("version=2") >= 2)
        first.call("start", "shipments/keys/new", input={"parcels": 6})
        self.assertEqual([count(first, "shipments", "version", version) for version in (1, 2)], [15, 1])
        for key in [*range(15), "new"]:
            first.call("signal", f"shipments/keys/{key}", collected="ada")
        eventually(lambda: count(first, "shipments", "status", "completed") == 16)
        self.assertEqual(sql("SELECT count(*) FROM steps WHERE step = 'pack' GROUP BY run"), ["6"] * 16)
        self.assertEqual(sql("SELECT run FROM steps WHERE step = 'weigh'"), ["new"])

    def test_a_careless_release_is_seen_and_taken_back(self):
        node = self.node(1)

        def deploy(release):
            node.kill()
            node.env["SHIPMENTS"] = release
            start([node])

        deploy("first")
        for key in MARKUP, "other":
            node.cli("workflow", "start", "shipments", key, '{"parcels":1}')
        eventually(lambda: node.cli("workflow", "list", "shipments").count('the signal "collected"') == 2)
        deploy("careless")
        node.cli("workflow", "signal", "shipments", MARKUP, "collected", json.dumps(MARKUP))
        mismatch = 'the history has the step "pack", but the code has the step "weigh"'
        eventually(lambda: mismatch in node.cli("workflow", "show", "shipments", MARKUP))
        self.assertIn("shipments has a stuck run", node.cli("doctor", code=1))
        self.assertIn('consensus_runs_stuck{group="shipments"} 1', node.get("/metrics"))

        page = self.open(f"http://{node.http}/console#/actors/shipments")
        expect(page.get_by_role("row", name="other")).to_contain_text('the signal "collected"')
        self.look(page, "runs")
        page.get_by_label("Status").select_option("stuck")
        expect(page.get_by_role("row", name="other")).to_have_count(0)
        page.get_by_role("link", name=MARKUP).click()
        expect(page.get_by_role("alert")).to_contain_text(mismatch)
        expect(page.get_by_role("row", name="collected")).to_contain_text(json.dumps(MARKUP))
        self.look(page, "run")
        deploy("first")
        self.assertEqual(json.loads(node.cli("workflow", "wait", "shipments", MARKUP)), MARKUP)

        # A view that is opened while the node has no actors yet must appear once it has them.
        while_starting = node.get("/v1/overview") | {"actors": [], "cluster": "starting"}
        page.route("**/v1/overview*", lambda route: route.fulfill(json=while_starting))
        expect(page.get_by_role("banner")).to_contain_text("starting")
        page.goto(f"http://{node.http}/console#/actors/shipments/runs?key=other")
        expect(page.get_by_text("hosts no actor shipments")).to_be_visible()
        page.unroute_all(behavior="wait")
        page.get_by_role("button", name="Cancel run").click()
        page.get_by_role("dialog").get_by_role("button", name="Cancel run").click()
        self.assertEqual(node.cli("workflow", "wait", "shipments", "other", code=1), "cancelled\n")

    def test_blocking_code_stops_only_its_run(self):
        node = self.node(1)
        node.env["SHIPMENTS"] = "forgetful"
        node.init()
        self.assertIn("call `node.workflow", run(*node.command(), env=node.env, code=2))
        node.env["SHIPMENTS"] = "first"
        start([node])
        for key in "blocks-in-step", "blocks", "innocent":
            node.cli("workflow", "start", "shipments", key, '{"parcels":1}')
        node.cli("workflow", "signal", "shipments", "innocent", "collected", '"ada"')
        self.assertEqual(node.cli("workflow", "wait", "shipments", "innocent", "--timeout=40s"), '"ada"\n')
        eventually(lambda: node.cli("workflow", "list", "shipments", "--status=stuck").count("blocks its thread") == 2)
        node.stop(20)

    def test_wait_outlasts_a_restart(self):
        node = self.node(1)
        node.env["SHIPMENTS"] = "first"
        self.assertIn("no node answers", node.cli("workflow", "wait", "shipments", "a", code=3))
        start([node])
        node.cli("workflow", "start", "shipments", "a", '{"parcels":1}')
        command = [node.tool, "workflow", "wait", "shipments", "a", "--addr", node.http]
        with subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as waiting:
            self.addCleanup(waiting.kill)
            with self.assertRaises(subprocess.TimeoutExpired):
                waiting.wait(3)
            node.kill()
            self.assertIn("still waiting", waiting.stderr.readline())
            start([node])
            node.cli("workflow", "signal", "shipments", "a", "collected", '"ada"')
            self.assertEqual((waiting.stdout.read(), waiting.wait()), ('"ada"\n', 0))

    def test_bad_requests_change_nothing(self):
        cli("tls", "init")
        cli("tls", "client", "tls", "app", "--role=write")
        node = self.node(1)
        node.env["SHIPMENTS"] = "first"
        node.secure()
        start([node])
        path = "/v1/groups/shipments/keys/a"
        self.assertEqual(node.request(f"{path}/result")[1]["code"], "CX167")
        self.assertIn("kept", node.cli("workflow", "signal", "shipments", "a", "collected", '"x"'))
        self.assertEqual(count(node, "shipments", "status", "unstarted"), 1)
        node.cli("workflow", "abandon", "shipments", "a")
        self.assertIn("ignored", node.cli("workflow", "abandon", "shipments", "a", code=1))
        self.assertIn("missing field `parcels`", node.cli("workflow", "start", "shipments", "a", "{}", code=1))
        node.cli("workflow", "start", "shipments", "a", "-", "--idempotency-key=a", input='\ufeff{"parcels":1}\r\n')
        self.assertIn("another input", node.cli("workflow", "start", "shipments", "a", '{"parcels":2}', code=1))
        for command, body, status in [
            ("start", {"input": {"parcels": 1, "expres": True}}, 400),
            ("signal", {"collected": 7}, 400),
            ("signal", {"colected": "x"}, 400),
            ("signal", {"collected": "x" * 300_000}, 413),
            ("wake", {}, 403),
            ("mark_committed", {}, 403),
        ]:
            self.assertEqual(node.request(f"{path}/commands/{command}", body)[0], status, command)
        as_app = ["--addr", f"https://{node.http}", "--tls-dir=tls/app"]
        self.assertIn("CX195", cli("workflow", "abandon", "shipments", "a", *as_app, code=1))
        self.assertIn("CX195", cli("workflow", "cancel", "shipments", "a", "--now", *as_app, code=1))
        self.assertEqual(node.request(f"{path}/result?wait=0s")[0], 202)

        paths = node.get("/openapi.json")["paths"]
        described = {name.partition("{key}/")[2]: json.dumps(it) for name, it in paths.items() if "shipments/keys" in name}
        self.assertIn('"collected": {"type": "string"}', described["commands/signal"])
        self.assertIn("Shipment", described["commands/start"])
        self.assertIn('"output": {"type": "string"}', described["result"])
        self.assertNotIn("commands/report", described)
