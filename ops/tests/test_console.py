"""The console, as a newcomer and an operator use it."""

import contextlib
import http.server
import itertools
import json
import re
import subprocess
import threading
from pathlib import Path
from urllib.parse import quote

from browser import BrowserCase, button, call, confirm, expect, follow
from cluster import EXAMPLES, cli, eventually, request, start

MARKUP = '<img src=x onerror="alert(1)">/?#%&'


class Service(http.server.BaseHTTPRequestHandler):
    """Stands in for payment, which declines, and for stock, which cannot put goods back at first."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        answers = self.server.answers[self.path.split("/")[-1]]
        status, body = answers.pop(0) if answers[1:] else answers[0]
        self.send_response(status)
        self.send_header("Content-Length", len(json.dumps(body)))
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


class Console(BrowserCase):
    def spawn(self, program, *arguments):
        command = [EXAMPLES / program, *arguments]
        process = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True))
        self.addCleanup(process.terminate)
        return process

    def test_the_counter_goes_on_without_its_leader(self):
        address = next(it for it in self.spawn("counter", "dev", "--no-restart").stdout if it.startswith("open:")).split()[1]
        eventually(lambda: request("127.0.0.1:4701", "/readyz")[0] == 200)
        page = self.open(address.removesuffix("console"))
        page.get_by_role("switch", name="Load").check()
        leader, reply = page.locator(".node.accent .name"), page.get_by_text("last reply").locator("strong")

        def goes_on():
            before = int(reply.text_content())
            eventually(lambda: int(reply.text_content()) > before + 40)

        goes_on()
        old = leader.text_content()
        for left in 2, 1:
            links = page.get_by_role("button", name=re.compile(f"Cut the link.*{old}"))
            expect(links).to_have_count(left)
            links.first.press("Enter") if left == 2 else links.locator("text").click()
        expect(leader).to_have_text([re.compile(f"node [^{old[-1]}]")])
        goes_on()
        expect(page.locator(".election").first).to_be_attached()
        expect(page.get_by_text(f"{old} cannot be reached")).to_be_visible()
        self.look(page, "cluster")
        follow(page, "Groups", "hits")
        confirm(page, "Take snapshot")
        expect(page.get_by_text("Time in the log")).to_be_visible()
        self.look(page, "group")

        follow(page, "Cluster")
        button(page, "Reconnect").click()
        expect(page.get_by_text("no findings")).to_be_visible()
        expect(page.get_by_text("No backup is known.")).to_be_visible()
        cli("backup", "save", "backup")
        expect(page.get_by_text("The last backup is")).to_be_visible()
        button(page, "Kill").first.click()
        expect(page.get_by_role("img", name="node 1: down")).to_be_visible()
        goes_on()
        page.get_by_role("switch").uncheck()
        follow(page, "Actors")
        expect(call(page, "add", by="1,")).to_have_text("by must be a whole number")
        expect(call(page, "add", by=2**62)).to_have_text(re.compile(r"^\d{19}$"))
        expect(call(page, "get")).to_have_text(str(request("127.0.0.1:4702", "/v1/groups/hits/queries/get")[1]["reply"]))

    def test_keys_and_events_stay_text(self):
        [node] = start(self.cluster(1, program="booking"))
        for key in MARKUP, "hamlet", "macbeth":
            node.call("hold", f"shows/keys/{quote(key, safe='')}", seat=1, guest=key, time="1h")
        events = self.open(f"http://{node.http}/console#/actors/shows/events")
        expect(events.get_by_text("live", exact=True)).to_be_visible()
        page = self.open(f"http://{node.http}/console#/actors/shows")
        page.get_by_label("Prefix").fill("<")
        expect(page.locator(".keys li")).to_have_text([MARKUP])
        follow(page, MARKUP)
        page.reload()
        expect(call(page, "hold", seat=7, guest="ada", time="1h")).to_contain_text("Ok")
        self.look(page, "actor")
        expect(events.get_by_role("row").last).to_contain_text(f'{MARKUP}[7,"Held"]')
        self.look(events, "events")
        follow(page, "Timers")
        expect(button(page, "Cancel timer")).to_have_count(2)
        self.look(page, "timers")
        confirm(page, "Cancel timer")
        self.assertEqual(node.get("/v1/groups/shows/timers")["total"], 3)
        self.assertEqual([it.locator("main img").count() for it in (page, events)], [0, 0])
        follow(page, "Groups")
        expect(page.get_by_text("serves")).to_have_count(2)
        self.look(page, "groups")

    def test_actions_reach_what_they_name(self):
        [node] = start(self.cluster(1, program="booking"))
        for key, time in ("first", "1h"), ("second\u200b", "2h"), ("third", "3h"):
            node.call("hold", f"shows/keys/{quote(key)}", seat=1, guest="ada", time=time)
        page = self.open(f"http://{node.http}/console#/actors/shows/timers")
        button(page.get_by_role("row", name="second"), "Cancel timer").focus()
        node.get("/v1/groups/shows/timers?key=first&name=hold-1", method="DELETE")
        expect(button(page, "Cancel timer")).to_have_count(2)
        page.keyboard.press("Enter")
        expect(page.get_by_role("dialog")).to_contain_text(r'of the key "second\u{200b}"')
        button(page.get_by_role("dialog"), "Cancel timer").click()
        expect(page.get_by_role("row")).to_have_text([re.compile("Key"), re.compile("third")])

        follow(page, "wallets")
        expect(call(page, "deposit", cents=1)).to_contain_text("Enter the key")
        page.get_by_label("The key to call").press_sequentially("alice\n")
        expect(call(page, "deposit", cents=1)).to_have_text("null")
        page.get_by_label("The key to call").clear()
        expect(call(page, "deposit", cents=1)).to_contain_text("Enter the key")
        self.assertEqual(node.get("/v1/groups/wallets/keys")["keys"], ["alice"])
        follow(page, "Cluster")
        expect(page.get_by_role("cell", name=re.compile(r"iB\sfree"))).to_have_count(2)

    def test_a_family_on_disk_shows_its_size_and_hit_rate(self):
        [node] = start(self.cluster(1, program="booking", storage="disk"))
        for seat in 1, 2:
            node.call("hold", "shows/keys/hamlet", seat=seat, guest="ada", time="1h")
        page = self.open(f"http://{node.http}/console")
        cells = page.get_by_role("row", name="shows").get_by_role("cell")
        size = re.compile(r"^[\d.]+\s([KM]i)?B$")
        hit_rate = re.compile(r"^[\d.]+\s%$")
        expect(cells).to_have_text(["shows", "node 1", "1", size, size, hit_rate])
        self.assertRegex(node.cli("status"), r"shows +n1 .* MiB .* %")
        self.assertRegex(node.cli("doctor", code=None), r"shows +n1 .* MiB .* %")

    def test_a_waiting_saga_shows_its_age_and_last_error(self):
        nodes = start(self.cluster(program="mixed"))
        page = self.open(f"http://{nodes[0].http}/console#/sagas")
        nodes[0].tell("other")
        # The saga's steps call the diary, which loses its only voter.
        for node in 1, 2:
            nodes[2].cli("demote", node, "--group=diary", "--yes")
        nodes[2].cli("transfer-leader", "trips", 2)
        nodes[2].kill()
        self.assertEqual(nodes[0].tell("trip-17"), "started")
        page.get_by_label("Find by start key").fill("trip-17")
        expect(page.get_by_role("row")).to_have_text([re.compile("Started.*Last error"), re.compile(r"\d\ssunder way")])
        page.get_by_role("row").get_by_role("link").click()
        expect(page.get_by_role("alert")).to_contain_text("The last attempt has failed")
        expect(page.get_by_text(re.compile(r"Open for [\d.]+\ss"))).to_be_visible()

    def test_a_stuck_saga_is_retried(self):
        answers = {
            "take": [(200, 2)],
            "charge": [(503, ""), (503, ""), (409, {"rejected": "declined by the bank"})],
            "put-back": [(503, ""), (409, {"rejected": "the warehouse is closed"}), (200, None)],
        }
        for port in 4754, 4757:
            server = self.enterContext(http.server.HTTPServer(("127.0.0.1", port), Service))
            server.answers = answers
            threading.Thread(target=server.serve_forever, daemon=True).start()
            self.addCleanup(server.shutdown)
        for node in 1, 2, 3:
            self.spawn("orders", "serve", "orders", f"--node={node}", f"--data=orders-{node}")
        order = {"customer": "ada", "sku": "tea", "quantity": 2, "cents": 1200}
        eventually(lambda: request("127.0.0.1:4751", "/orders/17", order)[1].get("standing") == "stuck")
        page = self.open("http://127.0.0.1:4701/console")
        page.get_by_role("link", name="of checkout is stuck").click()
        expect(page.get_by_role("alert")).to_contain_text("the warehouse is closed")
        self.look(page, "saga")
        confirm(page, "Retry saga", "it is open again")
        expect(page.get_by_text("compensated", exact=True)).to_be_visible()
        expect(page.get_by_text("it is open again")).to_be_visible()
        follow(page, "All sagas")
        expect(page.get_by_role("row").last).to_contain_text("compensatedcharge")
        self.look(page, "sagas")
        page.get_by_label("State").select_option("Stuck")
        expect(page.get_by_text("No saga matches")).to_be_visible()

    def test_regions_and_locks_are_shown(self):
        nodes = self.cluster(program="bank", sharding="hash", groups=12, regions_replicas=1)
        for node in nodes:
            node.env["TRANSFERS"] = "0"
        page = self.open(f"http://{start(nodes)[0].http}/console#/groups/bank")
        calls = [{"group": "bank", "key": f"account{it}", "call": "deposit", "arguments": {"cents": 1}} for it in range(30)]
        for it in calls:
            nodes[0].call("open", f"bank/keys/{it['key']}", cents=1)
        follow(page, "bank.1-of-12")
        confirm(page, "Split region", result="Done")
        self.look(page, "region")
        page.go_back()
        expect(page.locator(".map rect.accent")).to_have_count(13)
        lost = [call for call in calls if nodes[0].get(f"/v1/regions/bank?key={call['key']}")["nodes"] == [3]]
        kept = [call for call in calls if call not in lost]
        nodes[2].kill()

        def transact(pair):
            with contextlib.suppress(OSError):
                nodes[0].request("/v1/transactions", {"calls": pair, "timeout": "60s"})

        # A decision can be forced only if the coordinator is the lost region, so try pairs until it is.
        for pair in zip(kept, itertools.cycle(lost)):
            caller = threading.Thread(target=transact, args=[pair], daemon=True)
            caller.start()
            caller.join(timeout=2)
            if nodes[0].get("/v1/transactions?all=true")["transactions"]:
                break
        expect(page.locator(".map rect.bad").first).to_be_visible()
        self.look(page, "regions")
        follow(page, "Transactions")
        expect(page.get_by_role("row").last).to_contain_text(re.compile("in doubt.*account"))
        self.look(page, "transactions")
        confirm(page, "Force abort", "node 3 is lost")
        expect(page.get_by_role("row").last).to_contain_text("abort was forced")

    def test_roles_and_origins_are_checked(self):
        cli("tls", "init")
        for role in "read", "operate":
            cli("tls", "token", "tls", role, "--role", role)
        [node] = self.cluster(1)
        node.secure()
        start([node])
        own, other = (f"https://{node.http}".replace("127.0.0.1", it) for it in ("node.test", "other.test"))
        page = self.open(own)

        def sign_in(token):
            page.get_by_label("Token").fill(token)
            button(page, "Sign in").click()

        sign_in("wrong")
        expect(page.get_by_role("alert")).to_contain_text("not in this node's access.toml")
        expect(page.get_by_role("navigation")).to_have_count(0)
        self.look(page, "token")
        sign_in(Path("tls/read.token").read_text())
        for links, text in (["Cluster"], "Up for"), (["Groups", "shop"], "Snapshots"), (["Calls"], "by: "):
            follow(page, *links)
            expect(page.get_by_text(text).first).to_be_visible()
            expect(page.locator("button:not(form.queries button)")).to_have_count(0)
        follow(page, "Sign out")
        sign_in(token := Path("tls/operate.token").read_text())
        follow(page, "Actors")
        expect(call(page, "add", by=5)).to_have_text("5")

        foreign = {"Authorization": f"Bearer {token}", "Origin": other, "Host": own.removeprefix("https://")}
        self.assertEqual(node.request("/v1/groups/shop/commands/add", {"by": 1}, headers=foreign)[0], 403)
        local_page = {"Origin": "http://localhost:3000"}
        status, refusal = node.request("/v1/groups/shop/commands/add", {"by": 1}, headers=local_page)
        self.assertEqual(status, 403)
        self.assertIn('the host "localhost"', refusal["detail"])
        self.assertEqual([node.request(f"/v1/dev/{it}", method="POST")[0] for it in ("cut", "kill")], [409, 409])
        node.kill()
        node.start(console="false", http_hosts="localhost")
        eventually(lambda: [node.request(it)[0] for it in ("/", "/console", "/console/main.js")] == [404] * 3)
        node.get("/v1/status", headers=local_page)
