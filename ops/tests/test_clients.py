"""What browsers, proxies and shells need from streams and scans."""

import contextlib
import http.client
import json
import re
import signal
import socket
import subprocess
from pathlib import Path
from urllib.parse import quote, urlencode

from browser import BrowserCase
from cluster import EXAMPLES, Case, cli, credentials, eventually, kill, start
from test_effects import stream

EVENTS = "/v1/groups/shows/events"


def hold(node, show, seat):
    node.call("hold", f"shows/keys/{quote(show)}", seat=seat, guest="ada", time="1h")


def read_events(events, count):
    """Returns the keys of the next events, and the cursor after them."""
    keys = []
    while len(keys) < count:
        fields = next(events)
        if fields.get("event") != "progress":
            keys.append(json.loads(fields["data"])["key"])
    return sorted(keys), fields["id"]


class Streams(BrowserCase):
    def test_clients_outlast_frozen_nodes(self):
        first, *others = start(self.cluster(program="booking"))
        page = self.open(f"http://{first.http}/livez")
        page.evaluate(f"""() => {{
            window.seen = {{ progress: 0, problem: 0, message: 0 }};
            const events = new EventSource("{EVENTS}");
            for (const kind in seen) events.addEventListener(kind, () => seen[kind]++);
        }}""")
        eventually(lambda: page.evaluate("seen.progress"))
        command = [EXAMPLES / "booking", "watch", "shows", "seats", "--key=a", "--addr", others[0].http]
        shell = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
        self.addCleanup(shell.kill)
        shell.stdout.readline()

        for node in others:
            node.process.send_signal(signal.SIGSTOP)
        self.assertIn("gone silent", shell.communicate(timeout=60)[0])
        # The first problem ends the stream, and the second answers the browser's next attempt.
        eventually(lambda: page.evaluate("seen.problem") >= 2)
        kill([first, *others])
        hold(start(others)[0], "a", 1)
        first.start()
        eventually(lambda: page.evaluate("seen.message") == 1)

    def test_a_cursor_is_short_and_survives_merges(self):
        (node,) = start(self.cluster(1, program="booking", sharding="range"))
        shows = ["x" * 1000 + letter for letter in "abcd"]
        for show in shows[1:]:
            node.cli("regions", "split", "shows", "--at", show)
        with contextlib.closing(stream(node, EVENTS)) as events:
            next(events)
            for number, show in enumerate(shows):
                for seat in range(number + 1):
                    hold(node, show, seat)
            _, cursor = read_events(events, 10)
        self.assertLess(len(cursor), 100)
        for show in shows:
            hold(node, show, 9)
        for show in shows[1:]:
            node.cli("regions", "merge", node.get(f"/v1/regions/shows?key={show}")["name"])
        node.kill()
        start([node])
        with contextlib.closing(stream(node, EVENTS, cursor)) as events:
            self.assertEqual(read_events(events, 4)[0], shows)

    def test_http_1_0_gets_no_chunks(self):
        (node,) = start(self.cluster(1, program="booking"))
        with socket.create_connection(tuple(node.http.split(":")), timeout=30) as connection, connection.makefile() as answer:
            connection.sendall(f"GET {EVENTS} HTTP/1.0\r\n\r\n".encode())
            self.assertNotIn("chunked", "".join(iter(answer.readline, "\n")))
            self.assertEqual(answer.readline(), "retry: 1000\n")

    def test_a_stream_of_the_program_ends_with_the_role(self):
        cli("tls", "init")
        access = Path("tls/node-1/access.toml")
        without_ada = access.read_text()
        cli("tls", "token", "tls", "ada", "--role=read")
        (node,) = self.cluster(1)
        node.env["POST"] = "1"
        node.secure()
        start([node])
        with contextlib.closing(http.client.HTTPSConnection(node.http, timeout=30, context=credentials())) as connection:
            connection.request("GET", "/news", headers={"Authorization": "Bearer " + Path("tls/ada.token").read_text()})
            answer = connection.getresponse()
            self.assertEqual(answer.status, 200)
            access.write_text(without_ada)
            eventually(lambda: answer.readline() == b"event: problem\n")


class Scans(Case):
    def test_the_longest_keys_are_scanned_by_a_form(self):
        (node,) = start(self.cluster(1, program="pages"))
        prefix = "д" * 8000
        for letter in "ab":
            node.call("put", f"pages/keys/{quote(prefix + letter)}", text=letter)
        form = urlencode({"prefix": prefix, "after": prefix + "a"})
        status, problem = node.request(f"/v1/groups/pages/scan/text?{form}")
        self.assertEqual(status, 414)
        self.assertIn("POST", problem["detail"])
        with contextlib.closing(http.client.HTTPConnection(node.http, timeout=30)) as connection:
            connection.request("POST", "/v1/groups/pages/scan/text", form)
            self.assertEqual(json.load(connection.getresponse())["replies"], ["b"])
        self.assertIn(prefix + "b", node.cli("scan", "pages", "--prefix", prefix, "--after", prefix + "a"))

    def test_a_page_needs_less_memory_than_its_regions_have(self):
        (node,) = start(self.cluster(1, program="pages", sharding="hash", groups=120))
        for number in range(600):
            node.call("put", f"pages/keys/{number}", text="t" * 200_000)
        eventually(lambda: node.get("/v1/regions")["families"][0]["bytes"] >= 600 * 200_000)
        process = Path(f"/proc/{node.process.pid}")

        def peak_mib():
            return int(re.search(r"VmHWM:\s+(\d+)", (process / "status").read_text())[1]) >> 10

        (process / "clear_refs").write_text("5")
        before = peak_mib()
        node.get("/v1/groups/pages/scan/text")
        self.assertLess(peak_mib() - before, 64)
