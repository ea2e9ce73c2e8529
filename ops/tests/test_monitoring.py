"""Divergence, its repair, and traces."""

import http.server
import threading

from cluster import PORTS, Case, Writer, cli, eventually, kill, start
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)


class Monitoring(Case):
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

    def test_without_a_majority_only_the_leader_serves(self):
        nodes = self.cluster(digest_every="200ms")
        for node in nodes:
            node.env["SKEW"] = str(node.id)
        start(nodes)[0].call("drift")
        for node in nodes:
            eventually(lambda node=node: 'differ in ["value"]' in node.cli("doctor", code=None))
        leader = nodes[0].status()["leader"]
        eventually(lambda: [node.id for node in nodes if not node.status()["stopped"]] == [leader])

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
