"""Metrics and alerts with a real Prometheus, `doctor`, divergence, and traces."""

import contextlib
import http.server
import json
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import yaml
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from cluster import OPS, PORTS, Case, Writer, cli, eventually, kill, request, start


class Monitoring(Case):
    def start_prometheus(self, nodes):
        """Returns a function that evaluates an expression."""
        config = yaml.safe_load((OPS / "prometheus.yml").read_text().replace("15s", "1s"))
        config["scrape_configs"][0]["static_configs"][0]["targets"] = [node.http for node in nodes]
        Path("prometheus.yml").write_text(yaml.dump(config))
        shutil.copy(OPS / "alerts.yml", ".")
        address = f"127.0.0.1:{next(PORTS)}"
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=samples", "--log.level=error"]
        process = subprocess.Popen(["prometheus", *flags, f"--web.listen-address={address}"])
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        eventually(lambda: request(address, "/-/ready")[0] == 200)
        return lambda query: request(address, f"/api/v1/query?query={quote(query)}")[1]["data"]["result"]

    def test_each_alert_sees_its_fault(self):
        cli("tls", "init")
        cli("tls", "token", "tls", "prometheus", "--role=read")
        first, second, third = nodes = self.cluster(digest_every="500ms", idempotency_keys_max=5000, regions_capacity="1KiB")
        third.env["SKEW"] = "1"
        for node in nodes:
            node.secure()
            node.env["POST"] = "1"
        evaluate = self.start_prometheus(start(nodes))
        first.tell("get", first.peer, Path("tls/admin").resolve())
        first.call("add", by=1)
        for panel in json.loads((OPS / "dashboard.json").read_text())["panels"]:
            eventually(lambda: evaluate(panel["targets"][0]["expr"]))
        for recorded in "fixture_lines_total", "consensus_proposals_total", "consensus_commit_duration_seconds_sum":
            eventually(lambda: evaluate(f"{recorded} > 0"))
        # The machine's own disk may be slow.
        eventually(lambda: not evaluate('ALERTS{alertname!="SlowFsync"}'))
        eventually(lambda: first.cli("doctor", code=None) == "no findings\n")
        untested = {it["alert"] for it in yaml.safe_load(Path("alerts.yml").read_text())["groups"][0]["rules"]}

        def expect(alert, node=None, finding=""):
            eventually(lambda: evaluate(f'ALERTS{{alertname="{alert}"}}'))
            if node:
                self.assertIn(finding, node.cli("doctor", code=1))
            untested.remove(alert)

        first.cli("regions", "pause")
        first.call("count", "tags/keys/" + "k" * 1000)
        expect("PlacementPaused", first, "regions resume")
        expect("RegionsFillNode", first, "90 % of its capacity")

        for command in "send", "send", "lag":
            first.call(command, "post")
        expect("TimersLate", first, "timers list post")
        first.cli("timers", "cancel", "post", "late")
        expect("DeadLetters", first, "post has refused 2 messages")

        writer = Writer([first.http], "shop", lambda: first.tls)
        (second.home / "disk-is-slow").touch()
        expect("SlowFsync")
        expect("IdempotencyKeysFilling", first, "lower `idempotency_key_lifetime` or raise `idempotency_keys_max`")
        (second.home / "disk-is-slow").rename(second.home / "disk-is-full")
        expect("DiskFull", second, "is full")
        expect("NotReady")
        (second.home / "disk-is-full").unlink()
        writer.finish()

        expect("MessagesWaiting")
        self.clear_messages(first)

        (second.home / "clock-is-behind").touch()
        expect("ClocksApart", first, "the clock of node 2")
        (second.home / "clock-is-behind").unlink()

        for node in nodes:
            (node.home / "clock-is-ahead").touch()
        eventually(lambda: first.call("time", "post") > 1000 * (time.time() + 3000))
        for node in nodes:
            (node.home / "clock-is-ahead").unlink()
        expect("LogTimeAhead", first, "clock_slew = 0")

        cli("tls", "node", "tls", 2, "--days=9")
        expect("CertificateExpiring", second, "tls renew")
        Path("tls/node-2/tls.crt").write_text("half a file")
        expect("ReloadFailed", second, "PEM")
        cli("tls", "node", "tls", 2)
        saga = first.tell("buy", "pen", "127.0.0.1:1", "/")
        expect("SagaStuck", first, f"saga show orders {saga}")
        first.cli("saga", "abandon", "orders", saga, "--reason=no service")
        self.assertIn("admin: no service", str(second.get(f"/v1/sagas/orders/{saga}")))

        first.call("drift")
        expect("StateDiverged", third, "differ")
        expect("ReplicaStopped", first, "shop has stopped on node 3")
        third.kill()
        expect("NodeDown", third, "no node answers")
        expect("PeerUnreachable", first, "replace 3")
        expect("RegionsLackReplicas", first, "regions of tags")

        # Only one node hosts this group. Its id sorts last, so it is the transaction's home.
        first.kill()
        first.env["EXTRA_GROUP"] = "vault9"
        first.start()
        eventually(lambda: first.request("/v1/groups/vault9")[0] == 200)
        with ThreadPoolExecutor(16) as pool:
            # Calls with different deadlines share no entry.
            deadlines = ({"Consensus-Deadline": f"{20 + it}s"} for it in range(1001))
            list(pool.map(lambda it: first.get("/v1/groups/shop/commands/add", {"by": 1}, headers=it), deadlines))
        expect("PeerLags")
        expect("NoLeader", first, "vault9 has no leader")

        def transact():
            calls = [{"group": group, "call": "reset"} for group in ("shop", "vault9")]
            with contextlib.suppress(OSError):
                first.request("/v1/transactions", {"calls": calls, "timeout": "60s"})

        threading.Thread(target=transact, daemon=True).start()
        expect("TransactionInDoubt", second, "tx list")
        self.assertIn("in doubt", second.cli("backup", "save", "backup", code=1))
        second.kill()
        # A new group takes part in transactions once all its members have reported their release.
        for node in second, third:
            node.env["EXTRA_GROUP"] = "vault9"
            node.start()
        eventually(lambda: first.status()["transactions"]["in_doubt"] == 0)
        self.assertEqual(untested, set())

    def clear_messages(self, node):
        self.assertIn("nowhere", node.cli("outbox", "list", "post"))
        self.assertEqual(node.cli("outbox", "drop", "post", "all"), "removed: 2\n")
        self.assertIn("refused again: 2", node.cli("dead-letters", "retry", "post", "all", code=1))
        letter, _ = node.get("/v1/groups/post/dead-letters")["items"]
        self.assertEqual(letter["name"], '{"Err":"closed"}')
        for code in 0, 1:
            node.cli("dead-letters", "drop", "post", letter["id"], code=code)
        node.call("open", "post")
        self.assertIn("applied: 1", node.cli("dead-letters", "retry", "post", "all"))

    def test_a_leader_that_diverges_stops_serving(self):
        first, _, third = nodes = self.cluster(digest_every="200ms")
        third.env["SKEW"] = "1"
        start(nodes)[0].cli("transfer-leader", "shop", 3)
        # `add` makes the fields under `trust` differ.
        writer = Writer([first.http], "shop")
        writer.await_progress()
        index = third.status()["applied"]
        eventually(lambda: (it := third.status()["comparison"]) and it["index"] > index and it["result"] == "agrees")
        first.call("drift")
        reason = eventually(lambda: third.status()["stopped"])
        self.assertRegex(reason, r"at index \d+ .* in `value`;")
        value = writer.finish()
        for _ in range(2):
            eventually(lambda: reason in third.request("/readyz")[1])
            self.assertEqual(third.query("get?read=stale&max_lag=60m"), value)
            third.kill()
            third.start(digest_every="0s")
        self.assertIsNone(first.status()["stopped"])
        kill(nodes)
        self.assertIn("not used; it had diverged", cli("recover", first.data, third.data))

    def test_without_a_majority_no_replica_stops(self):
        nodes = self.cluster(digest_every="200ms")
        for node in nodes:
            node.env["SKEW"] = str(node.id)
        start(nodes)[0].call("drift")
        for node in nodes:
            eventually(lambda: 'differ in ["value"]' in node.cli("doctor", code=None))
        self.assertEqual([node.status()["stopped"] for node in nodes], [None] * 3)

    def test_replicas_that_an_upcast_has_split_are_repaired(self):
        first, second, _ = nodes = self.cluster()
        for node in nodes:
            node.env.update(METERS="old", SKEW=str(node.id // 3))
        start(nodes)
        for key in ("alice", "bob"):
            first.call("record", f"meters/keys/{key}")
        for node in nodes:
            # This command has been applied when the node takes its snapshot.
            node.cli("transfer-leader", "meters", node.id)
            node.call("record", "meters/keys/bob")
            node.cli("snapshot", "save", "meters")
            node.kill()
            node.env["METERS"] = "new"
            start([node])
            if node is first:
                first.call("bill", "meters/keys/alice")
        eventually(lambda: "replicas repair meters --from" in second.cli("doctor", code=None))
        self.assertEqual(first.request("/readyz")[0], 503)

        second.call("drift", "meters/keys/carol")
        writer = Writer([second.http], "meters/keys/bob", command=("record", {}))
        listed = first.cli("replicas", "compare", "meters", code=1)
        self.assertIn('alice\n    n1: unbilled = {}\n    n2, n3: unbilled = {"calls":0}\n', listed)
        self.assertIn("carol\n    n1, n2: no state\n", listed)
        self.assertIn("copied 1 state ", first.cli("replicas", "repair", "meters", "--from=2", "--key=carol"))
        self.assertIn("copied 1 state ", second.cli("replicas", "repair", "meters", "--from=1"))
        first.await_ready()
        recorded = 4 + writer.finish()

        kill(nodes)
        for node in start(nodes):
            self.assertEqual(node.query("unbilled", "meters/keys/alice"), {})
            self.assertEqual(node.query("unbilled", "meters/keys/bob"), {"calls": recorded})
        self.assertIn("no difference", first.cli("replicas", "compare", "meters"))

    def test_one_trace_follows_a_call_across_nodes(self):
        spans = []

        class Collector(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                export = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
                spans.extend(span for it in export.resource_spans for scope in it.scope_spans for span in scope.spans)
                self.send_response_only(200)
                self.end_headers()

        collector = http.server.ThreadingHTTPServer(("127.0.0.1", next(PORTS)), Collector)
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        self.addCleanup(collector.server_close)
        self.addCleanup(collector.shutdown)
        nodes = self.cluster()
        for node in nodes:
            node.env["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{collector.server_port}"
            node.env["OTEL_BSP_SCHEDULE_DELAY"] = "50"
        start(nodes)[0].cli("transfer-leader", "shop", 2)
        eventually(lambda: all(node.cli("doctor", code=None) == "no findings\n" for node in nodes))
        trace = "ab" * 16
        nodes[0].get("/v1/groups/shop/commands/add", {"by": 1}, headers={"traceparent": f"00-{trace}-{'cd' * 8}-01"})

        def tree():
            found = {span.span_id: span for span in spans if span.trace_id.hex() == trace}
            return {
                (found[span.parent_span_id].name.split()[0], span.name, span.attributes[0].value.int_value)
                for span in found.values()
                if span.parent_span_id in found
            }

        expected = {("POST", "call", 1), ("call", "propose", 2), *(("call", "apply", it.id) for it in nodes)}
        eventually(lambda: tree() >= expected)
