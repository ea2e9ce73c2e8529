"""A program's own routes, and idempotency keys over HTTP."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Case, cli, credentials, eventually, kill, run, start


class Routes(Case):
    def test_the_booking_example_has_tls_tokens_and_roles(self):
        cli("tls", "init")
        cli("tls", "client", "tls", "reader", "--role=read")
        cli("tls", "token", "tls", "ada", "--role=write")
        (node,) = self.cluster(1, program="booking", http_workers=3)
        node.secure()
        start([node])
        anonymous = {"tls": credentials()}
        ada = dict(anonymous, headers={"Authorization": "Bearer " + Path("tls/ada.token").read_text()})
        eventually(lambda: node.request("/shows/a/seats", **anonymous)[0] == 200)
        callers = [anonymous, {"tls": credentials("tls/reader")}, ada, ada, {}]
        found = [node.request("/shows/a/seats/7", method="PUT", **it)[0] for it in callers]
        self.assertEqual(found, [401, 403, 204, 204, 409])
        for path, status in ("a/seats/x", 400), ("%FF/seats/1", 400), ("a/seats", 405), ("a" * 17000 + "/seats/1", 413):
            self.assertEqual(node.request(f"/shows/{path}", method="PUT")[1]["status"], status)

    def test_a_route_is_added_late_and_ends_with_the_node(self):
        (node,) = self.cluster(1)
        node.init()
        refused = {"/v1/mine": "framework's", "/{name}": "framework's", "/who": 'with "/who"', "/open": "two routes for POST"}
        for path, reason in [*refused.items(), ("/a/{b", "invalid"), ("a", "invalid")]:
            self.assertIn(reason, run(*node.command(), env={"ROUTE": path}, code=2))
        node.env["ROUTE"] = "/add"
        node.start()
        eventually(lambda: node.request("/who") == (200, None))
        self.assertEqual((node.get("/livez"), node.request("/add", 1)[0]), ("ok\n", 503))
        print(file=node.process.stdin, flush=True)
        eventually(lambda: node.request("/add", 1) == (200, "1"))
        self.assertEqual(node.request("/add", -1)[1]["outcome"], "unknown")
        self.assertIn("use POST", node.request("/add")[1]["detail"])
        self.assertEqual(node.request("/add", "text")[1]["status"], 400)
        with ThreadPoolExecutor() as pool:
            slow = pool.submit(node.request, "/add?slow", 2000)
            eventually(lambda: '?slow" body=""' in node.log())
            node.process.terminate()
            eventually(lambda: node.request("/who")[0] == 503)
            node.process.communicate()
            self.assertEqual((slow.result(), node.process.returncode), ((200, "2001"), 0))


def add(node, key):
    return node.get("/v1/groups/hits/commands/add", {"by": 1}, headers={"Idempotency-Key": key})["reply"]


class Keys(Case):
    def test_the_lifetime_changes_when_the_nodes_agree(self):
        nodes = start(self.cluster(program="counter"))
        with ThreadPoolExecutor(32) as pool:
            replies = list(pool.map(lambda it: add(nodes[it % 2], str(it // 4)), range(400)))
        self.assertEqual(sorted(replies), sorted([*range(1, 101)] * 4))
        nodes[0].kill()
        nodes[0].start(idempotency_key_lifetime="2s")
        eventually(lambda: "keys for 1day, but node 1 is set to 2s" in nodes[1].cli("doctor", code=None))
        nodes[0].cli("transfer-leader", "hits", 1)
        self.assertEqual(add(nodes[0], "0"), replies[0])
        kill(nodes)
        for node in nodes:
            node.settings["idempotency_key_lifetime"] = "2s"
        start(nodes)
        for node in nodes:
            eventually(lambda node=node: 'idempotency_keys{group="hits"} 0' in node.get("/metrics"))
        self.assertEqual(add(nodes[2], "0"), 101)
