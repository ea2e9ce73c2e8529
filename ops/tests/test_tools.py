"""The command line in shells and scripts, and a node among other programs."""

import itertools
import json
import os
import signal
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cluster import EXAMPLES, OPS, Case, cli, eventually, run, start

BACKUP = (OPS / "tests/bank-format-1.backup").read_bytes()


class Mock(BaseHTTPRequestHandler):
    def answer(self, status: int, body: bytes, headers: dict[str, str]) -> None:
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Tools(Case):
    def serve(self, mock: type[Mock]) -> str:
        server = ThreadingHTTPServer(("127.0.0.1", 0), mock)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"127.0.0.1:{server.server_port}"

    def test_streams_and_links_carry_a_backup(self) -> None:
        (node,) = start(self.cluster(1, program="counter"))
        node.call("add", "hits", by=7)
        environment = {"PATH": f"{EXAMPLES}:{os.environ['PATH']}", "CONSENSUS_ADDR": node.http}
        script = """
            ln -s /proc/self/fd/1 stdout; ln -s target link; mkfifo fifo
            counter backup save - --output json | counter backup restore - restored
            counter backup save stdout > first
            counter backup save /dev/fd/3 3> second
            counter backup save link
            counter backup save link
            counter backup save fifo & counter backup restore fifo other; wait $!
            for file in first second target; do counter backup check - < $file; done
            test -L stdout -a -L link -a -p fifo
            if counter backup save - > mixed 2>&1; then exit 1; fi
            if head -c -1 first | counter backup restore - cut; then exit 1; fi
            test ! -e cut
        """
        run("bash", "-exo", "pipefail", "-c", script, env=environment)
        (restored,) = start(self.cluster(1, "restored", program="counter"))
        self.assertEqual(restored.query("get", "hits"), 7)

    def test_an_interrupted_save_changes_no_file(self) -> None:
        dies = threading.Event()
        self.addCleanup(dies.set)

        class Node(Mock):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.answer(200, b"{}", {"Content-Length": "2", "Connection": "close"})

            def do_POST(self) -> None:
                most = b"%x\r\n%s\r\n" % (len(BACKUP) - 1, BACKUP[:-1])
                self.answer(200, most, {"Transfer-Encoding": "chunked", "Connection": "close"})
                dies.wait()

        Path("file").write_bytes(BACKUP)
        save = [EXAMPLES / "counter", "backup", "save", "file", "--addr", self.serve(Node)]
        for number in signal.SIGINT, signal.SIGTERM:
            with subprocess.Popen(save, stderr=subprocess.PIPE) as process:
                assert process.stderr
                self.assertIn(b"group 1 of", process.stderr.readline())
                process.send_signal(number)
                self.assertEqual(process.wait(), 128 + number)
        dies.set()
        said = run(*save, code=1)
        self.assertIn("has stopped", said)
        self.assertNotIn("damaged", said)
        self.assertEqual((os.listdir(), Path("file").read_bytes()), (["file"], BACKUP))

    def test_a_family_stands_for_its_groups(self) -> None:
        nodes = self.cluster(2, program="bank")
        for node in nodes:
            node.env["TRANSFERS"] = "0"
        node = start(nodes)[0]
        eventually(lambda: node.request("/v1/groups/bank/keys/bob/queries/balance")[0] == 200)
        groups = [f"bank.{number}-of-4" for number in range(1, 5)]
        for leader in 2, 1:
            said = node.cli("transfer-leader", "bank", leader)
            self.assertEqual(said.splitlines(), [f"n{leader} leads {it}" for it in groups])
        self.assertIn("4 of 4 groups", node.cli("transfer-leader", "bank", 9, code=1))
        self.assertEqual(node.get(f"/v1/groups/{groups[0]}/transfer", {"to": 1}), {"leader": 1})
        saved = json.loads(node.cli("snapshot", "save", "bank", "--output=json"))
        self.assertEqual(list(saved["groups"]), groups)
        for action in "save", "list":
            self.assertRegex(node.cli("snapshot", action, "bank"), "(?s)" + ".*".join(groups))

    def test_an_argument_is_named_once(self) -> None:
        (node,) = start(self.cluster(1))
        for verb in ["call"], ["tx", "run"]:
            self.assertIn("`by` is named twice", node.cli(*verb, "shop", "add", "by=1", "by=2", code=1))
        self.assertIn("named twice", node.cli("decide", "name", '{"a":1,"a":2}', code=1))
        call = '{"calls":[{"group":"shop","call":"add","arguments":{"by":1%s}}]}'
        for path, body in [
            ("transactions", call % ',"by":2'),
            ("transactions", call % '},"texts":{"by":"2"'),
            ("groups/shop/commands/add", '{"by":1,"by":2}'),
            ("groups/shop/commands/add?by=2", '{"by":1}'),
            ("members?id=2", '{"id":3}'),
            ("groups/shop/transfer?to=1", '{"to":1}'),
        ]:
            self.assertIn("named twice", run("curl", "-s", f"{node.http}/v1/{path}", "-d", "\ufeff" + body))
        refusal = run("curl", "-s", f"{node.http}/v1/groups/shop/commands/add?by=2", "-d", "{}")
        self.assertIn("move it into the body", refusal)
        self.assertEqual(node.query("get"), 0)

    def test_a_failed_lookup_is_no_error_of_the_configuration(self) -> None:
        serve = ["serve", "--id=1", "--cluster=test", "--data=data"]
        for flag in "--http=", "--listen=", "--peers=1=":
            self.assertIn("cannot look up", cli(*serve, flag + "node.invalid:4801", code=1))
            for malformed in "node.invalid", "http://node.invalid:4801":
                cli(*serve, flag + malformed, code=2)

    def test_the_exporter_obeys_the_collector(self) -> None:
        # The library gives up a batch after four attempts. The last pause is for the next batch.
        script = [(401, "0"), (400, "0"), (503, "0"), (503, "0"), (503, "0"), (429, "1")]
        answers = itertools.chain(script, itertools.repeat((200, "0")))
        seen: list[tuple[bytes, float]] = []

        class Collector(Mock):
            def do_POST(self) -> None:
                seen.append((self.rfile.read(int(self.headers["Content-Length"])), time.monotonic()))
                status, pause = next(answers)
                self.answer(status, b"", {"Retry-After": pause})

        node = self.node(1)
        node.env.update(OTEL_EXPORTER_OTLP_ENDPOINT=f"http://{self.serve(Collector)}", OTEL_BSP_SCHEDULE_DELAY="20")
        start([node])
        eventually(lambda: node.call("add", by=1) and len(seen) > len(script))
        bodies = [body for body, _ in seen[:7]]
        self.assertEqual([bodies.index(it) for it in bodies], [0, 1, 2, 2, 2, 2, 6])
        self.assertGreaterEqual(seen[6][1] - seen[5][1], 1)
        self.assertEqual(node.log().count("cannot export traces"), 1)
        self.assertIn("the collector answered 401", node.log())


class Flags(Case):
    def test_a_setting_that_is_named_twice_is_refused(self):
        self.assertIn("deadline twice", cli("config", "show", "--set=deadline=1s", "--set=deadline=2s", code=2))
