"""The public listener, the auction house behind nginx, and a node inside an axum program."""

import http.client
import http.server
import os
import socket
import subprocess
import threading
from pathlib import Path

import certificates
from browser import BrowserCase
from cluster import (
    EXAMPLES,
    OPS,
    PORTS,
    Case,
    cli,
    credentials,
    eventually,
    request,
    run,
    start,
)
from playwright.sync_api import Page, expect

PROXY = "127.0.0.1:8080"
CLUSTER = "127.0.0.1:4701"
DEPOSIT = "/wallets/ada/deposits/first?cents=1000"
# A lot whose name would be markup in a page, and has the special characters of a URL.
VASE = "<img src=x> vase/#?%é"


def launch(case: Case, name: str, command: list[str | Path], **environment: str) -> subprocess.Popen[bytes]:
    """Starts a process that ends with the test. Its output is in NAME/log."""
    Path(name).mkdir(exist_ok=True)
    with open(f"{name}/log", "a") as log:
        process = subprocess.Popen(command, cwd=name, env=os.environ | environment, stdout=log, stderr=log)
    case.addCleanup(process.wait)
    case.addCleanup(process.terminate)
    return process


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def submit(page: Page, button: str, **fields: str) -> None:
    for label, value in fields.items():
        page.get_by_label(label).fill(value)
    page.get_by_role("button", name=button).click()


class Auction(BrowserCase):
    def start_nginx(self) -> None:
        # The defaults name directories of the system, and a user that the tests' namespace lacks.
        temporary = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
        configuration = Path("nginx.conf").resolve()
        configuration.write_text(f"""
            daemon off; master_process off; user root; pid nginx.pid; events {{}}
            http {{ access_log off; {temporary} include "{OPS.parent}/examples/auction/nginx.conf"; }}
        """)
        launch(self, "nginx", ["nginx", "-p", ".", "-e", "stderr", "-c", configuration])

    def test_a_browser_bids_through_nginx_and_the_cluster_stays_closed(self) -> None:
        launch(self, "dev", [EXAMPLES / "auction", "dev", "--data=."])
        for port in 4751, 4752, 4753:
            eventually(lambda port=port: request(f"127.0.0.1:{port}", "/readyz")[0] == 200)
        self.start_nginx()
        eventually(lambda: request(PROXY, "/lots") == (200, []))
        self.check_the_public_port()
        self.check_that_only_the_program_moves_money()
        self.check_the_page()
        self.check_many_tabs()
        self.check_head()

    def test_nginx_avoids_unready_nodes_and_repeats_no_command(self) -> None:
        ready, seen = {4752, 4753}, []

        class FakeNode(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                port = self.server.server_port
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                is_check = self.path.rstrip("?") == "/readyz"
                if not is_check:
                    seen.append((port, self.path, body))
                if self.path != "/crash":
                    self.send_response_only(503 if is_check and port not in ready else 200)
                    self.end_headers()

            do_POST = do_PUT = do_DELETE = do_GET

        servers = [self.enterContext(http.server.HTTPServer(("127.0.0.1", port), FakeNode)) for port in (4751, 4752, 4753)]
        for server in servers:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            self.addCleanup(server.shutdown)
        self.start_nginx()
        eventually(lambda: request(PROXY, "/"))

        def nodes_that_serve() -> set[int]:
            seen.clear()
            for method in ["GET", "POST", "PUT"] * 4:
                self.assertEqual(request(PROXY, "/a%2Fb?group=c", 7, method=method)[0], 200)
            self.assertEqual([sent[1:] for sent in seen], [("/a%2Fb?group=c", b"7")] * 12)
            return {sent[0] for sent in seen}

        self.assertEqual(nodes_that_serve(), {4752, 4753})
        for method in "POST", "PUT", "DELETE", "GET":
            seen.clear()
            self.assertEqual(request(PROXY, "/crash", method=method)[0], 502)
            self.assertEqual(len(seen) > 1, method == "GET")
        # During an election, one node is dead and none is ready.
        ready.clear()
        servers[2].shutdown()
        servers[2].server_close()
        nodes_that_serve()
        ready.add(4751)
        self.assertEqual(nodes_that_serve(), {4751})

    def check_many_tabs(self) -> None:
        tabs = [self.open("http://ada.test:8080/#lot=lamp") for _ in range(7)]
        submit(tabs[-1], "Bid", Cents="5")
        for tab in tabs:
            expect(tab.locator("#lot-state")).to_contain_text("5 cents by ada")

    def check_head(self) -> None:
        # A body, or a stream that goes on, would spoil the next answer on this connection.
        connection = http.client.HTTPConnection("127.0.0.1:4751", timeout=30)
        self.addCleanup(connection.close)
        for path, status in ("/", 200), ("/lots/lamp/watch", 200), ("/me", 401), ("/lots/lamp/bids", 405):
            connection.request("HEAD", path)
            answer = connection.getresponse()
            self.assertEqual((answer.status, answer.read()), (status, b""), path)

    def check_the_public_port(self) -> None:
        for path in "/v1/status", "/%761/status", "/livez/../v1/status", "/console", "/console/main.js", "/metrics", "/openapi.json":
            self.assertEqual(request(PROXY, path)[0], 404, path)
        self.assertEqual(request(PROXY, "/livez"), (200, "ok\n"))
        self.assertEqual(request(PROXY, "/readyz?group=none"), (503, "not ready\n"))
        self.assertEqual(request(PROXY, "/lots/none")[1]["status"], 404)
        self.assertEqual(request(PROXY, DEPOSIT, method="PUT")[0], 401)
        self.assertEqual(request(CLUSTER, DEPOSIT, method="PUT", headers={"Host": "auction.test"})[0], 403)
        self.assertEqual(request(CLUSTER, DEPOSIT, method="PUT")[0], 204)

    def check_that_only_the_program_moves_money(self) -> None:
        for call in "call wallets deposit cents=1 --key=ada", "call auctions place --key=vase", "call logins accepts --key=ada", "scan logins":
            self.assertIn("`program_only`", cli(*call.split(), code=1))
        self.assertEqual(cli("call", "wallets", "balance", "--key=ada").strip(), "1000")
        console = self.open(f"http://{CLUSTER}/console#/actors/wallets")
        expect(console.locator("main")).to_contain_text("balance")
        expect(console.locator("main")).not_to_contain_text("deposit")

    def check_the_page(self) -> None:
        # Each host name has its own storage in the browser, and so its own user.
        sam = self.open("http://sam.test:8080")
        ada = self.open("http://ada.test:8080")
        submit(sam, "Sign up", Name="sam")
        submit(sam, "Sell", Lot=VASE, Seconds="900")
        submit(sam, "Sell", Lot="lamp", Seconds="600")
        expect(sam.locator("#open-lots a")).to_have_text(["lamp", VASE])
        sam.get_by_role("link", name=VASE).click()
        expect(sam.locator("#lot-state")).to_contain_text("no bid")

        ada.get_by_role("link", name=VASE).click()
        submit(ada, "Bid", Cents="70")
        expect(ada.locator("#notice")).to_contain_text("sign up")
        submit(ada, "Sign up", Name="sam")
        expect(ada.locator("#notice")).to_contain_text("taken")
        submit(ada, "Sign up", Name="ada")
        expect(ada.locator("#wallet")).to_contain_text("1000 cents")
        submit(ada, "Bid", Cents="1001")
        expect(ada.locator("#notice")).to_contain_text("too little money")
        submit(ada, "Bid", Cents="70")
        expect(ada.locator("#my-bids a")).to_have_text([VASE])
        expect(ada.locator("#wallet")).to_contain_text("70 in bids")
        expect(sam.locator("#lot-state")).to_contain_text("70 cents by ada")
        self.look(ada, "auction")

        token = sam.evaluate("localStorage.token")
        self.assertEqual(request(PROXY, "/me", headers=bearer(token))[1]["bids"], [])
        self.assertEqual(request(PROXY, "/me", headers=bearer(token.replace("sam", "ada")))[0], 401)
        self.assertEqual(request(PROXY, DEPOSIT, method="PUT", headers=bearer(token))[0], 401)


class Listener(Case):
    def test_it_has_its_own_certificate_and_takes_only_tokens(self) -> None:
        cli("tls", "init")
        cli("tls", "token", "tls", "ada", "--role=write")
        cli("tls", "token", "tls", "reader", "--role=read")
        public = f"127.0.0.1:{next(PORTS)}"
        (node,) = self.cluster(1, program="booking", public_tls_dir=Path("public").resolve())
        node.secure()
        self.assertIn("set --public-http", run(*node.command(), code=2))
        self.assertIn("its own port", run(*node.command(), f"--public-http={node.http}", code=2))
        node.settings["public_http"] = public
        self.assertIn("tls.crt and tls.key", run(*node.command(), code=2))

        self.issue_public_certificate("first")
        start([node])
        # The client has an operator's certificate, which counts for nothing here.
        tls = credentials("tls/admin", ca="first/tls.crt")
        callers = [{}, bearer("wrong"), *(bearer(Path(f"tls/{name}.token").read_text()) for name in ("reader", "ada"))]
        statuses = [request(public, "/shows/a/seats/7", method="PUT", tls=tls, headers=caller)[0] for caller in callers]
        self.assertEqual(statuses, [401, 401, 403, 204])
        self.assertEqual(request(public, "/v1/status", tls=tls, headers=callers[-1])[0], 404)

        self.issue_public_certificate("second")
        eventually(lambda: request(public, "/livez", tls=credentials(ca="second/tls.crt"))[0] == 200)

    def test_a_failed_renewal_is_reported_and_keeps_the_valid_certificate(self) -> None:
        public = f"127.0.0.1:{next(PORTS)}"
        self.issue_public_certificate("first")
        (node,) = start(self.cluster(1, program="counter", public_http=public, public_tls_dir=Path("public").resolve()))
        self.assertIn("consensus_reload_failed 0", node.get("/metrics"))
        Path("public/tls.key").write_text("")
        eventually(lambda: "consensus_reload_failed 1" in node.get("/metrics"))
        self.assertIn("tls.key", node.cli("doctor", code=1))
        self.issue_public_certificate("second", seconds=-60)
        eventually(lambda: "it has expired" in node.cli("doctor", code=1))
        self.assertEqual(request(public, "/livez", tls=credentials(ca="first/tls.crt"))[0], 200)

    def issue_public_certificate(self, authority_name: str, seconds: int = 86400) -> None:
        authority = certificates.make(authority_name)
        certificates.store(authority_name, authority)
        certificates.store("public", certificates.make("shop", authority, hosts=["shop.test"], seconds=seconds))

    def test_the_public_cannot_use_up_the_connections_of_operators(self) -> None:
        port = next(PORTS)
        (node,) = self.cluster(1, program="counter", public_http=f"127.0.0.1:{port}")
        node.init()
        # Each listener gets a quarter of the open files.
        launch(self, "node", ["prlimit", "--nofile=256", *node.command(), "--http-workers=1"])
        node.await_ready()
        for _ in range(64):
            self.enterContext(socket.create_connection(("127.0.0.1", port)))
        # A proxy would otherwise keep this connection, and be refused on it for ever.
        with socket.create_connection(("127.0.0.1", port)) as surplus:
            surplus.sendall(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
            self.assertRegex(surplus.recv(4096), b"(?s)^HTTP/1.1 429.*connection: close")
        self.assertIn('connections{kind="public_http"} 64', node.get("/metrics"))


class Embedded(Case):
    def test_an_axum_program_keeps_its_state_and_logs_for_its_node(self) -> None:
        address = f"127.0.0.1:{next(PORTS)}"
        self.assertIn("is empty", run(EXAMPLES / "embedded", env={"ADDRESS": address}, code=1))
        for count, options in (1, ["--new-cluster"]), (2, []):
            process = launch(self, "axum", [EXAMPLES / "embedded", *options], ADDRESS=address)
            eventually(lambda: request(address, "/"))
            self.assertEqual(request(address, "/visits", method="POST"), (200, f"{count}\n"))
            process.terminate()
            self.assertEqual(process.wait(), 0)
        self.assertRegex(Path("axum/log").read_text(), "(?s)consensus_actors.*started.*visited")
