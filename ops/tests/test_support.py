"""The console as support staff use it on real money, with slow and lost answers."""

import json
import re
from pathlib import Path

from browser import BrowserCase, button, call, confirm, expect, follow
from cluster import cli, eventually, start


def form(page, name):
    return page.get_by_role("form", name=name, exact=True)


def hold(page, pattern):
    """Returns the list that gets the next request for a pattern. It waits until the test lets it go on."""
    held = []
    page.route(pattern, lambda route: held.append(route), times=1)
    return held


def await_request(page, held):
    # Playwright handles routes only during its own calls.
    eventually(lambda: page.title() and held)
    return held[0]


def lose_next_answer(page):
    """Lets the next deposit reach the node, and then fail as a broken connection does."""
    page.evaluate("""() => {
      const send = fetch;
      window.fetch = async (url, options) => {
        if (!String(url).endsWith("/commands/deposit")) return send(url, options);
        window.fetch = send;
        await send(url, options);
        throw new TypeError("the connection is lost");
      };
    }""")


class Support(BrowserCase):
    def open_bank(self, **settings):
        [node] = self.cluster(1, program="bank", **settings)
        node.env["TRANSFERS"] = "0"
        start([node])
        for key in "ada", "bob":
            node.call("open", f"bank/keys/{key}", cents=100)
        return node, self.open(f"http://{node.http}/console#/actors/bank?key=ada")

    def start_billing(self):
        [node] = start(self.cluster(1, program="billing"))
        node.call("open", "invoices/keys/fee", cents=900)
        node.call("mark_paid", "invoices/keys/fee")
        return node

    def test_one_intention_has_one_effect(self):
        node, page = self.open_bank()
        deposit = form(page, "deposit")
        deposit.get_by_label("cents").fill("5")
        # The first click is answered before the second one.
        send = button(deposit, "Send")
        send.click()
        expect(deposit.locator("output")).to_have_text("105")
        send.dispatch_event("click", {"detail": 2})
        expect(page.get_by_role("dialog")).to_have_count(0)
        deposit.get_by_label("cents").press("Enter")
        expect(page.get_by_role("dialog")).to_contain_text('The same deposit for "ada" was applied')
        self.assertEqual(node.query("balance", "bank/keys/ada"), 105)
        button(page, "Send again").dblclick()
        expect(deposit.locator("output")).to_have_text("110")

        # An answer is lost, and the user reloads the page.
        lose_next_answer(page)
        expect(call(page, "deposit", cents=7)).to_contain_text("It may have taken effect")
        page.reload()
        answer = call(page, "deposit", cents=7)
        button(page, "Finish that call").click()
        expect(answer).to_have_text("117")

        # A new intention looks like a call whose answer was lost.
        lose_next_answer(page)
        expect(call(page, "deposit", cents=1)).to_contain_text("It may have taken effect")
        answer = call(page, "deposit", cents=1)
        button(page, "Send as a new call").click()
        expect(answer).to_have_text("119")

    def test_an_answer_belongs_to_its_question(self):
        _, page = self.open_bank()
        expect(call(page, "balance")).to_have_text("100")
        held = hold(page, "**/commands/deposit")
        call(page, "deposit", cents=1)
        slow = await_request(page, held)
        page.get_by_label("The key to call").fill("bob")
        expect(form(page, "balance").locator("output")).to_have_count(0)
        expect(call(page, "balance")).to_have_text("100")
        expect(call(page, "deposit", cents=2)).to_have_text("102")
        expect(form(page, "balance").get_by_text("outdated")).to_be_visible()
        slow.continue_()
        expect(form(page, "deposit").locator(".answer")).to_have_text([re.compile("for ada.*101"), re.compile("for bob.*102")])

        expect(call(page, "withdraw", cents=500).get_by_role("alert")).to_contain_text('Refused: {"Short"')
        self.look(page, "answers")

        held = hold(page, "**/commands/withdraw")
        call(page, "withdraw", cents=600)
        slow = await_request(page, held)
        follow(page, "ada")
        expect(page.get_by_text("Calls go to ada")).to_be_visible()
        slow.continue_()
        expect(page.get_by_role("dialog")).to_contain_text(re.compile("for bob.*Refused"))

    def test_a_split_shows_its_progress_and_its_result(self):
        node, page = self.open_bank(sharding="hash", groups=1)
        follow(page, "Replicas", "bank.1-of-1")
        held = hold(page, "**/split?id=*")
        page.route("**/split", lambda route: route.fulfill(status=202, json=route.fetch().json() | {"done": False}))
        button(page, "Split region").click()
        dialog = page.get_by_role("dialog")
        button(dialog, "Split region").click()
        expect(dialog.get_by_role("status")).to_contain_text("Under way")
        await_request(page, held).continue_()
        expect(dialog.get_by_role("status")).to_contain_text("Done")
        expect(dialog.get_by_role("button")).to_have_text(["Close"])
        self.assertEqual(len(node.get("/v1/groups/bank/regions")["regions"]), 2)

    def test_a_refund_is_approved_only_on_purpose(self):
        node = self.start_billing()
        page = self.open(f"http://{node.http}/console#/actors/refunds/calls?key=back")
        starting = form(page, "start")
        starting.get_by_label("invoice").fill("fee")
        starting.get_by_label("invoice").press("Shift+Enter")
        expect(starting).to_contain_text(r'This is sent as "fee\n"')
        expect(call(page, "start", invoice="fee", cents=-1)).to_contain_text("at `cents`")
        starting.get_by_label("cents").fill("400")
        starting.get_by_label("invoice").press("Enter")
        expect(starting.locator("output")).to_contain_text("accepted")

        button(form(page, "abandon"), "Send").click()
        expect(page.get_by_role("dialog")).to_contain_text('The run "back" ends at once')
        button(page, "Go back").click()
        form(page, "signal").get_by_label("approval").select_option("Set")
        expect(call(page, "signal")).to_contain_text("Choose a value for approval")
        self.assertEqual(node.query("summary", "refunds/keys/back")["status"], "waiting")
        form(page, "signal").get_by_label("approval value").select_option("Yes")
        expect(call(page, "signal")).to_contain_text("accepted")
        self.assertEqual(node.cli("workflow", "wait", "refunds", "back"), "true\n")
        self.look(page, "run-calls")
        page.get_by_label("The key to call").fill("mistyped")
        expect(call(page, "signal").get_by_role("alert")).to_contain_text("but this is stored")
        button(form(page, "abandon"), "Send").click()
        button(page, "Abandon run").click()
        expect(form(page, "abandon").locator("output")).to_contain_text("accepted")
        self.assertIsNone(node.query("summary", "refunds/keys/mistyped"))

        follow(page, "refunds")
        page.get_by_label("Key begins with").fill("ba")
        expect(page.get_by_role("row")).to_have_text([re.compile("Key"), re.compile("backcompleted")])
        follow(page, "back", "All runs")
        expect(page.get_by_label("Key begins with")).to_have_value("ba")
        follow(page, "back", "refund:back")
        expect(page.get_by_text("Parent: back")).to_be_visible()
        hold(page, "**/queries/describe")
        expect(page.get_by_role("alert")).to_contain_text("This may be out of date")

    def test_schedules_and_paused_runs_are_shown(self):
        node = self.start_billing()
        schedule = {"cron": "* * * * * *", "zone": "UTC", "input": {"cents": 5}}
        node.cli("workflow", "start", "subscriptions", "ada", json.dumps(schedule))
        page = self.open(f"http://{node.http}/console#/actors/subscriptions/runs?key=ada")
        expect(page.get_by_text("The last run is ada@")).to_be_visible()
        confirm(page, "Pause run")
        expect(button(page, "Resume run")).to_be_visible()
        self.look(page, "schedule")
        follow(page, "All its runs")
        expect(page.get_by_role("row", name="ada@").first).to_contain_text("completed")
        follow(page, "Actors", "subscriptions", "Calls")
        expect(form(page, "start").get_by_label("cron")).to_be_visible()
        expect(form(page, "start").get_by_label("next")).to_have_count(0)

    def test_a_role_gets_only_its_forms(self):
        cli("tls", "init")
        cli("tls", "token", "tls", "support", "--role", "write")
        [node] = self.cluster(1, program="billing")
        node.env["PROVIDER_URL"] = "http://127.0.0.1:1"
        node.secure()
        start([node])
        page = self.open(f"https://{node.http}/console".replace("127.0.0.1", "node.test"))
        page.set_viewport_size({"width": 1280, "height": 600})
        page.get_by_label("Token").fill(Path("tls/support.token").read_text())
        button(page, "Sign in").click()
        for text in "1 of 1 nodes ready", "No backup is known.":
            expect(page.get_by_text(text)).to_be_in_viewport()
        follow(page, "Actors", "refunds", "Calls")
        expect(page.locator("form.commands h2")).to_have_text(["start", "signal", "cancel"])

    def test_tables_show_their_totals_logs_and_lag(self):
        [node] = start(self.cluster(1, program="ledger"))
        page = self.open(f"http://{node.http}/console#/actors/ledger?key=acme")
        expect(form(page, "open").get_by_text("procedure")).to_be_visible()
        expect(call(page, "open", name="ada", overdraft=100)).to_contain_text("Choose a value for currency")
        form(page, "open").get_by_label("currency").select_option("Eur")
        for name in "ada", "bob":
            expect(call(page, "open", name=name)).to_contain_text("Ok")
        expect(page.get_by_role("alert")).to_have_count(0)
        cursor = node.get("/v1/groups/ledger.accounts/changes/summary?wait=10s")["next"]
        node.get("/tenants/acme/transfers/t-1", {"from": "ada", "to": "bob", "cents": 30}, method="PUT")

        follow(page, "ledger.accounts", "acme/bob")
        button(page, "Show log").click()
        expect(page.get_by_text('{"transfer":"t-1","cents":30}')).to_be_visible()
        follow(page, "Totals")
        expect(page.get_by_role("row").last.get_by_role("cell")).to_have_text(['"Eur"', "2", "0"])
        follow(page, "Changes")
        page.get_by_label("Cursor").fill(cursor)
        button(page, "Measure lag").click()
        expect(page.get_by_text("Changes that the consumer lacks: 4.")).to_be_visible()
        self.look(page, "lag")
