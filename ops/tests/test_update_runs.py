"""A rolling update from the previous release, while runs and sagas are open and archivers follow the cluster.

`ops/tests/update` builds the programs of both releases, and runs this file. `mixed_runs.rs` is the service.
"""

import contextlib
import itertools
import json
import random
import subprocess
import threading
import time
from pathlib import Path

from cluster import (
    EXAMPLES,
    Case,
    await_point,
    eventually,
    finish_sagas,
    kill,
    run,
    split_or_merge,
    start,
)

PREVIOUS = EXAMPLES / "previous"

# What the book of an order has at its end, apart from the entry "arrived", which the test writes.
ENTRIES = ["reserved", "paid", "packed", "delivered", "closed"]

CUSTOMER = "ada"


def send(nodes, order, path, body):
    """Repeats a command of an order at random nodes, until one has answered."""
    headers = {"Idempotency-Key": f"{order}-{path}", "Consensus-Deadline": "2s"}

    def attempt():
        family, command = path.split("/")
        status, answer = random.choice(nodes).request(f"/v1/groups/{family}/keys/{order}/commands/{command}", body, headers=headers)
        assert status == 200 or status == 429 or status >= 500, (status, answer)
        return status == 200 and answer

    return eventually(attempt)["reply"]


class Shop(threading.Thread):
    """Starts orders. A third of them go to their end, a third wait in their run, and a third in their saga."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes, self.is_open = nodes, True
        self.orders, self.unapproved, self.undelivered = [], [], []

    def run(self):
        for number in itertools.count():
            if not self.is_open:
                return
            order = f"order-{number}"
            send(self.nodes, order, "orders/start", {"input": {"customer": CUSTOMER}})
            if number % 3 == 0:
                self.unapproved.append(order)
            elif number % 3 == 1:
                self.approve(order)
                self.undelivered.append(order)
            else:
                self.approve(order)
                self.deliver(order)
            self.orders.append(order)
            time.sleep(0.1)

    def approve(self, order):
        send(self.nodes, order, "orders/signal", {"approval": None})

    def deliver(self, order):
        send(self.nodes, order, "books/write", {"entry": "arrived"})

    def await_progress(self):
        before = len(self.orders)
        eventually(lambda: len(self.orders) >= before + 6)

    def finish(self, unapproved, undelivered):
        """Lets waiting orders go on, and returns them."""
        for order in unapproved:
            self.approve(order)
        for order in unapproved + undelivered:
            self.deliver(order)
        return unapproved + undelivered

    def close(self):
        self.is_open = False
        self.join()


class Archiver:
    """`backup follow` of one release. It is never restarted."""

    def __init__(self, case, release, nodes):
        self.archive = f"archive-{release.name}"
        log_file = Path(f"archiver-{release.name}/log")
        log_file.parent.mkdir()
        self.log = log_file.read_text
        addresses = ",".join(node.http for node in nodes)
        command = [release / "consensus", "backup", "follow", self.archive, "--every=1s", f"--addr={addresses}"]
        with log_file.open("w") as log:
            self.process = case.enterContext(subprocess.Popen(command, stdout=log, stderr=log))
        case.addCleanup(self.process.kill)


class UpdateWithRuns(Case):
    def test_in_memory(self):
        self.update()

    def test_on_disk_with_regions(self):
        self.update(storage="disk", sharding="range")

    def update(self, **family_settings):
        nodes = self.cluster(program="mixed_runs")
        for node in nodes:
            node.program = PREVIOUS / "mixed_runs"
            self.configure(node, family_settings)
        start(nodes)
        shop = Shop(nodes)
        self.addCleanup(setattr, shop, "is_open", False)
        shop.start()
        shop.await_progress()
        archivers = [Archiver(self, release, nodes) for release in (PREVIOUS, EXAMPLES)]
        self.check_stage(shop, archivers)

        # The first node goes the way back before all are updated.
        first, second, third = nodes
        for node, release in (first, EXAMPLES), (first, PREVIOUS), (first, EXAMPLES), (second, EXAMPLES):
            self.redeploy(node, release, shop)
            self.check_stage(shop, archivers)
        ended_amid_update = [order for order in shop.orders if order not in shop.unapproved + shop.undelivered][:6]
        self.check_books(first, ended_amid_update)
        points_amid_update = [await_point(archiver) for archiver in archivers]
        self.redeploy(third, EXAMPLES, shop)
        if "sharding" in family_settings:
            eventually(lambda: split_or_merge(first, ["orders", "books"], shop.orders))
        self.check_stage(shop, archivers)

        shop.close()
        shop.finish(shop.unapproved, shop.undelivered)
        self.check_all_orders(first, shop)
        eventually(lambda: not json.loads(first.cli("doctor", "--output=json", code=None))["findings"])
        last_points = [await_point(archiver) for archiver in archivers]
        kill(nodes)

        for archiver, point_amid_update, last_point in zip(archivers, points_amid_update, last_points, strict=True):
            archiver.process.kill()
            with self.restored(archiver, last_point, family_settings) as node:
                self.check_all_orders(node, shop)
            with self.restored(archiver, point_amid_update, family_settings) as node:
                self.check_books(node, ended_amid_update)
                self.check_open_orders_end(node)

    def configure(self, node, family_settings):
        for family, (name, value) in itertools.product(("BOOKS", "ORDERS"), family_settings.items()):
            node.env[f"CONSENSUS_GROUP__{family}__{name.upper()}"] = value

    def redeploy(self, node, release, shop):
        node.stop()
        shop.await_progress()
        node.program = release / "mixed_runs"
        start([node])

    def check_stage(self, shop, archivers):
        """The oldest waiting run and the oldest waiting saga end, and each archiver stores a point."""
        shop.await_progress()
        orders = shop.finish([shop.unapproved.pop(0)], [shop.undelivered.pop(0)])
        self.check_books(random.choice(shop.nodes), orders)
        for archiver in archivers:
            await_point(archiver)

    def check_books(self, node, orders):
        """These orders complete, and each of their stages takes effect once."""
        for order in orders:
            eventually(lambda order=order: node.request(f"/v1/groups/orders/keys/{order}/result?wait=5s")[0] == 200)
            self.assertEqual(node.get(f"/v1/groups/orders/keys/{order}/result")["status"], "completed", order)
            entries = node.query("entries", f"books/keys/{order}")
            self.assertEqual([entry for entry in entries if entry != "arrived"], ENTRIES, order)

    def check_all_orders(self, node, shop):
        self.check_books(node, shop.orders)
        self.assertEqual(sorted(node.query("entries", f"books/keys/{CUSTOMER}")), sorted(shop.orders))

    def check_open_orders_end(self, node):
        """Follows the manual's steps after a restore. The runs that both releases have begun then complete."""
        orders = node.get("/v1/groups/orders/keys?limit=1000")["keys"]
        Shop([node]).finish(orders, [])
        node.cli("workflow", "release", "orders", "--all")
        eventually(lambda: finish_sagas(node, "shipments"), 120)
        self.check_books(node, orders)
        self.assertEqual(sorted(node.query("entries", f"books/keys/{CUSTOMER}")), sorted(orders))

    @contextlib.contextmanager
    def restored(self, archiver, point, family_settings):
        """Yields a cluster of one node, with the data of a point."""
        (node,) = self.cluster(1, program="mixed_runs")
        self.configure(node, family_settings)
        run(EXAMPLES / "consensus", "backup", "restore", archiver.archive, node.data, "--at", point, "--any-build")
        start([node])
        node.cli("resume")
        yield node
        node.kill()
