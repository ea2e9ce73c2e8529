"""Nodes that run out of disk space, memory or connections, or whose disk stalls."""

import http.client
import re
import resource
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Case, cli, eventually, kill, run, start

SNAPSHOTS = "/v1/groups/shelf/snapshots"


def memory(node, field):
    return int(re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def idle_data_bytes(node):
    """Returns the size of the node's data segment without the stacks of workers, which come and go."""

    def probe():
        before = memory(node, "VmData")
        names = [it.read_text() for it in Path(f"/proc/{node.process.pid}/task").glob("*/comm")]
        # One spare worker and one thread for the replicas' turns stay for good.
        counts = [sum(name.startswith(kind) for name in names) for kind in ("consensus-snap", "consensus-repl")]
        return max(counts) <= 1 and min(before, memory(node, "VmData"))

    return eventually(probe)


class Disk(Case):
    def setUp(self):
        """Starts a node on a small file system, and lets its journal release files."""
        self.alone = node = self.node(1, "large", journal_segment_bytes="5MiB")
        node.data.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=48m", "none", node.data)
        self.addCleanup(run, "umount", "--lazy", node.data)
        start([node])
        for _ in range(12):
            node.call("put", "shelf", at=0, text="x" * 1_000_000)
        node.get(SNAPSHOTS, method="POST")
        eventually(lambda: len(self.released()) >= 2)

    def released(self):
        return list(self.alone.data.glob("journal/released-*"))

    def test_snapshot_gets_the_space_of_released_files(self):
        self.alone.call("fill", "shelf", count=2000, **{"from": 0})
        eventually(lambda: (self.alone.data / "journal/spare").stat().st_blocks * 512 >= 5 << 20)
        run("cp", "/dev/zero", self.alone.data / "other", code=1)
        self.alone.get(SNAPSHOTS, method="POST")
        self.assertEqual(self.released(), [])

    def test_journal_gets_the_space_of_released_files(self):
        (self.alone.home / "disk-is-full").touch()
        self.alone.request("/v1/groups/shelf/commands/put", {"at": 1, "text": ""}, headers={"Consensus-Deadline": "200ms"})
        eventually(lambda: not self.released())
        (self.alone.home / "disk-is-full").unlink()
        self.alone.await_ready()
        self.alone.call("put", "shelf", at=2, text="")


class StalledDisk(Case):
    def stall_follower(self, **settings):
        """Starts a cluster, and returns its leader and a follower whose disk has stalled."""
        nodes = start(self.cluster(program="counter", **settings))
        leader = nodes[nodes[0].status("hits")["leader"] - 1]
        stalled = next(node for node in nodes if node is not leader)
        (stalled.home / "disk-is-stalled").touch()
        leader.call("add", "hits", by=7)
        return leader, stalled

    def terminate_and_restart(self, stalled):
        stalled.stop(30)
        (stalled.home / "disk-is-stalled").unlink()
        start([stalled])
        self.assertEqual(stalled.query("get", "hits"), 7)

    def test_sigterm_ends_a_node_that_is_recording_a_new_peer(self):
        leader, stalled = self.stall_follower(shutdown_grace="1s")
        learner = self.node(4, "counter")
        learner.start(join=leader.peer, listen=learner.peer)
        eventually(lambda: leader.get("/v1/members")["waiting"])
        leader.cli("add", learner.id, learner.peer, "--learner", "--yes", "--wait=40s")
        # The files do not show this, because the write may be queued behind another one that has stalled.
        eventually(lambda: "the disk is too slow to record n4" in stalled.log())

        self.terminate_and_restart(stalled)
        self.assertIn("the node ends before its shutdown is complete", stalled.log())
        self.assertNotIn("a thread of the node hangs", stalled.log())
        eventually(lambda: "n4" in stalled.cli("members"))

    def test_sigterm_ends_a_node_whose_shutdown_hangs(self):
        # Without a grace period, the node does not notice the stall, and waits for the journal's thread.
        _, stalled = self.stall_follower(shutdown_grace="0s")
        eventually(lambda: stalled.request("/readyz")[0] == 503)
        self.terminate_and_restart(stalled)
        self.assertIn("a thread of the node hangs", stalled.log())


class Memory(Case):
    def test_snapshot_without_room_for_a_large_stack(self):
        (node,) = start(self.cluster(1, program="large"))
        limit = memory(node, "VmData") + (50 << 20)
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit, limit))
        node.call("fill", "shelf", count=1000, **{"from": 0})
        node.cli("snapshot", "save", "shelf")
        node.cli("backup", "save", "b" * 255)

    def test_large_stack_leaves_room_for_the_heap(self):
        (node,) = start(self.cluster(1, program="large"))
        node.call("fill", "shelf", count=3000, **{"from": 0})
        # The large stack of a worker has 64 MiB, and so only just fits.
        limit = idle_data_bytes(node) + (64 << 20) + (256 << 10)
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit, limit))
        node.cli("backup", "save", "backup")
        self.assertEqual(node.query("count", "shelf"), 3000)

    def test_spare_copy_does_not_grow_without_room(self):
        (node,) = start(self.cluster(1, program="large"))
        limit = idle_data_bytes(node) + (240 << 20)
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit, limit))
        # The state is still small, but slow enough to copy that it gets a spare.
        node.call("fill", "shelf", count=200, **{"from": 0})
        node.call("put", "shelf", at=0, text="")
        for first in range(0, 60_000, 20_000):
            node.call("fill", "shelf", count=20_000, **{"from": first})
        self.assertEqual(node.query("count", "shelf"), 60_000)
        self.assertLess(memory(node, "VmHWM") - memory(node, "RssFile"), 80 << 20)

    def test_state_is_not_copied_without_room(self):
        nodes = start(self.cluster(program="large", digest_every="1s"))
        items = 60_000
        # The state fits, and so do the stacks of the workers.
        limits = {node: idle_data_bytes(node) + (280 << 20) for node in nodes}
        # That leaves room for a copy of a third of the state. So the limit is lower until the state is whole.
        for node, limit in limits.items():
            resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit - (60 << 20), limit))
        for first in range(0, items, 20_000):
            nodes[0].call("fill", "shelf", count=20_000, **{"from": first})
        filled = max(node.status("shelf")["applied"] for node in nodes)
        for node, limit in limits.items():
            # The leader may answer a follower's query, so only the index shows that the follower has the state.
            eventually(lambda node=node: node.status("shelf")["applied"] >= filled)
            self.assertEqual(node.query("count", "shelf"), items)
            resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit, limit))
        leader = nodes[nodes[0].status("shelf")["leader"] - 1]

        with ThreadPoolExecutor() as pool:
            for save in ["snapshot", "save", "shelf"], ["backup", "save", "backup"]:
                saved = pool.submit(leader.cli, *save)
                while not saved.done():
                    leader.call("put", "shelf", at=items, text="")
                    items += 1
                    self.assertEqual(leader.query("count", "shelf"), items)
                saved.result()
                eventually(lambda: leader.status("shelf")["leader"] not in (None, leader.id))
        cli("backup", "check", "backup")
        last = leader.status("shelf")["applied"]
        eventually(lambda: leader.status("shelf")["comparison"] == {"index": last, "result": "agrees", "fields": []})
        for node in nodes:
            self.assertLess(memory(node, "VmHWM") - memory(node, "RssFile"), 100 << 20)
        kill([leader])
        start([leader])
        self.assertEqual(leader.query("count", "shelf"), items)


class Connections(Case):
    def test_stalled_requests_lose_their_connections(self):
        cli("tls", "init", "tls", "1=127.0.0.1")
        plain, secure = self.node(1, "counter"), self.node(1, "counter")
        secure.secure()
        head = b"POST /v1/groups/hits/commands/add HTTP/1.1\r\nHost: localhost\r\n"
        halves = head, head + b"Content-Length: 8\r\n\r\n{", head + b"Transfer-Encoding: chunked\r\n\r\n8\r\n{"
        stalled = [self.send(node, half, earlier) for node in start([plain, secure]) for half in halves for earlier in (0, 1)]
        self.assertIn("keepalive", run("ss", "-tno", "src", plain.http))
        stalled.append(self.enterContext(socket.create_connection(secure.http.split(":"), 30)))
        for connection in stalled:
            while connection.recv(4096):
                pass
        self.assertEqual([node.query("get", "hits") for node in (plain, secure)], [0, 0])

    def send(self, node, half, earlier_requests):
        if node.tls:
            connection = http.client.HTTPSConnection(node.http, timeout=30, context=node.tls)
        else:
            connection = http.client.HTTPConnection(node.http, timeout=30)
        self.addCleanup(connection.close)
        for _ in range(earlier_requests):
            connection.request("GET", "/livez")
            connection.getresponse().read()
        connection.send(half)
        return connection.sock
