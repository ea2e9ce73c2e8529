"""Timers, events, messages and locks in the examples `booking` and `locks`.

`KILL_SECONDS=600 ops/tests/run test_effects` kills nodes for ten minutes, as `make soak` does.
"""

import collections
import contextlib
import http.client
import itertools
import json
import os
import random
import re
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from browser import BrowserCase, expect
from cluster import Case, cli, eventually, kill, split_or_merge, start

MONEY, PRICE = 10**9, 1000


def stream(node, path, cursor=None):
    """Yields the fields of each server-sent event."""
    with contextlib.closing(http.client.HTTPConnection(node.http, timeout=40)) as connection:
        connection.request("GET", path, headers={"Last-Event-ID": cursor} if cursor else {})
        response, fields = connection.getresponse(), {}
        assert response.status in (200, 503), response.read()
        for line in response:
            name, _, value = line.decode().rstrip("\n").partition(": ")
            fields[name] = value
            if line == b"\n":
                yield fields
                fields = {}


class Booking(BrowserCase):
    def send(self, path, body, key):
        """Repeats a request at any node until its outcome is known."""

        def attempt():
            answer = random.choice(self.nodes).request(path, body, headers={"Idempotency-Key": key})
            return answer[0] < 500 and answer

        return eventually(attempt, seconds=120)

    def book(self, guest):
        """Holds seats, and pays at about the time at which they expire. Returns how each must end."""
        self.send(f"/v1/groups/wallets/keys/{guest}/commands/deposit", {"cents": MONEY}, "money")
        ends = {}
        for number in itertools.takewhile(lambda _: not self.is_over.is_set(), itertools.count()):
            show, seat = f"show{number % 20}", {"seat": number * 10 + guest, "guest": str(guest)}
            held = self.send(f"/v1/groups/shows/keys/{show}/commands/hold", {**seat, "time": "150ms"}, str(seat))
            self.assertEqual(held, (200, {"reply": {"Ok": None}}))
            time.sleep(random.uniform(0, 0.35))
            withdraw = {"group": "wallets", "key": str(guest), "call": "withdraw", "arguments": {"cents": PRICE}}
            sell = {"group": "shows", "key": show, "call": "sell", "arguments": seat}
            status, _ = self.send("/v1/transactions", {"calls": [withdraw, sell], "timeout": "2s"}, f"pay {seat}")
            ends[seat["seat"]] = ["Held", {200: "Paid", 409: "Free"}[status]]
        return ends

    def subscribe(self, seen):
        """Follows all events from node to node."""
        cursor = "oldest"
        while not self.has_ended.wait(0.05):
            with contextlib.suppress(OSError, http.client.HTTPException):
                for event in stream(random.choice(self.nodes), "/v1/groups/shows/events", cursor):
                    cursor = event.get("id", cursor)
                    if "event" not in event:
                        seat, status = json.loads(event["data"])["value"]
                        seen[seat].append(status)

    def test_each_hold_is_released_or_paid_once(self):
        self.book_under_kills(3)

    def test_each_hold_is_released_or_paid_once_in_regions(self):
        self.book_under_kills(5, sharding="hash", regions_dead_after="500ms", regions_linger="2s")

    def move_keys(self):
        moves = 0
        while not self.is_over.wait(0.05):
            moves += split_or_merge(random.choice(self.nodes), ["shows", "wallets"], range(100))
        moves = moves or eventually(lambda: split_or_merge(self.nodes[0], ["shows"], range(100)))
        print(f"{moves} splits and merges,", end=" ")

    def book_under_kills(self, count, **settings):
        settings |= {"program": "booking", "groups": 2, "snapshot_every": 500, "digest_every": "2s"}
        self.nodes = nodes = start(self.cluster(count, **settings))
        self.is_over, self.has_ended, seen = threading.Event(), threading.Event(), collections.defaultdict(list)
        self.addCleanup(self.has_ended.set)
        threading.Thread(target=self.subscribe, args=[seen], daemon=True).start()
        timer, kills = threading.Timer(int(os.environ["KILL_SECONDS"]), self.is_over.set), 0
        timer.start()
        with ThreadPoolExecutor(7) as pool:
            if "sharding" in settings:
                self.addCleanup(pool.submit(self.move_keys).result)
            guests = pool.map(self.book, range(6))
            while not self.is_over.wait(random.uniform(0.5, 3)):
                kill(victims := random.sample(nodes, random.choice([1, 1, 1, 2, 3])))
                time.sleep(random.random())
                kills += len(start(victims))
            ends = {seat: end for guest in guests for seat, end in guest.items()}
        eventually(lambda: all(len(seen.get(seat, [])) >= 2 for seat in ends))
        paid = sorted(seat for seat, end in ends.items() if "Paid" in end)
        print(f"{kills} kills, {len(ends)} holds, {len(paid)} paid", end=" ", flush=True)
        self.assertEqual(sorted(it for _, seats in nodes[0].get("/shows") for it in seats), [[it, "Paid"] for it in paid])
        self.assertEqual(sum(nodes[0].get("/v1/groups/wallets/scan/cents")["replies"]), 6 * MONEY - PRICE * len(paid))

        for show in nodes[1].cli("scan", "shows").split():
            nodes[1].get(f"/shows/{show}", method="DELETE")
        kill(nodes)
        start(nodes)
        eventually(lambda: nodes[0].request("/v1/groups/shows/outbox")[1].get("total") == 0)
        self.assertEqual(nodes[0].get("/v1/groups/wallets/scan/cents")["replies"], [MONEY] * 6)
        mails = {it for node in nodes for it in re.findall(r'mail (\S+): "\d has seat (\d+) ', node.log())}
        self.assertEqual((sorted(int(seat) for _, seat in mails), nodes[2].get("/shows"), seen), (paid, [], ends))
        self.assertNotIn("another state", "".join(node.log() for node in nodes))

    def test_a_page_follows_the_seats_across_a_restart(self):
        first, second, _ = start(self.cluster(program="booking", groups=1))
        first.call("deposit", "wallets/keys/guest", cents=PRICE)
        one, other = (self.open(f"http://{node.http}/shows/a") for node in (first, second))
        other.get_by_text("7 Free", exact=True).click()
        one.get_by_text("7 Held", exact=True).click()
        expect(other.get_by_text("7 Paid", exact=True)).to_be_visible()
        second.kill()
        first.call("cancel", "shows/keys/a")
        second.start()
        expect(other.get_by_text("7 Free", exact=True)).to_be_visible()

    def test_streams_end_on_a_node_that_stops_or_is_alone(self):
        nodes = start(self.cluster(program="booking", groups=1))
        streams = [stream(node, "/v1/groups/shows/keys/a/events") for node in nodes[:2]]
        self.assertEqual([next(it)["event"] for it in streams], ["progress"] * 2)
        nodes[0].process.terminate()
        self.assertIn("CX170", list(streams[0])[-1]["data"])
        nodes[2].kill()
        self.assertEqual(list(itertools.islice(streams[1], 9))[-1]["event"], "problem")

    def test_clusters_refuse_each_others_cursors(self):
        first, second = (start(self.cluster(program="booking", groups=1))[0] for _ in range(2))
        for node in first, second:
            node.cli("call", "shows", "hold", "seat=1", "guest=ada", "time=1h", "--key=a")
        path = "/v1/groups/shows/events"
        own, other = (next(stream(node, path, "oldest"))["id"] for node in (first, second))
        self.assertEqual(next(stream(first, path, own))["id"], own)
        with self.assertRaisesRegex(AssertionError, "CX162"):
            next(stream(first, path, other))

    def test_effects_work_without_the_last_founder(self):
        cli("keys", "generate", "keys")
        for settings in {}, {"protocol": "pbft", "keys": os.path.abspath("keys")}:
            *others, last = nodes = self.cluster(4, program="locks", groups=1, **settings)
            node = start(others)[0]
            self.assertTrue(node.call("acquire", "locks/keys/a", lease="200ms"))
            # A timer frees the lock.
            token = eventually(lambda node=node: node.call("acquire", "locks/keys/a", lease="1h"))
            start([last])
            self.assertEqual(last.query("holder", "locks/keys/a"), token)
            kill(nodes)


class Locks(Case):
    def test_a_paused_holder_loses_its_lock(self):
        nodes = start(self.cluster(program="locks", groups=1))
        holder, token = eventually(lambda: nodes[0].query("entries", "store").get("report"))
        nodes[holder - 1].process.send_signal(signal.SIGSTOP)
        other = nodes[holder % 3]
        eventually(lambda: len(it := other.query("entries", "store")) == 2 and holder not in dict(it.values()))
        late = {"name": "report", "value": holder, "token": token}
        self.assertFalse(other.get("/v1/groups/store/commands/write", late)["reply"])
        self.assertFalse(other.call("renew", "locks/keys/report", token=token, lease="1h"))
        self.assertEqual(len(set(other.cli("watch", "locks", "holder", "--key=report", "--count=2").split())), 2)
