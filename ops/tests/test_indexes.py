"""Lookups in indexes over HTTP, from the command line and in the console."""

from urllib.parse import urlencode

from browser import BrowserCase, expect
from cluster import eventually, kill, start

TEXTS = {f"page{number}": "t" * (number * 7 % 12) for number in range(12)}
BY_LENGTH = sorted(TEXTS, key=lambda key: len(TEXTS[key]))


def look_up(node, path, **parameters):
    return node.request(f"/v1/groups/{path}?{urlencode(parameters)}")


class Indexes(BrowserCase):
    def test_a_release_adds_an_index_that_follows_splits_and_crashes(self):
        nodes = start(self.cluster(3, program="pages", sharding="hash"))
        for key, text in TEXTS.items():
            eventually(lambda key=key, text=text: nodes[0].get(f"/v1/groups/pages/keys/{key}/commands/put", {"text": text}))
        nodes[0].cli("snapshot", "save", "pages")
        self.assertEqual(look_up(nodes[0], "pages/indexes/length/keys")[0], 404)
        for node in nodes:
            node.env["INDEXED"] = "1"
            kill([node])
            start([node])
            status, page = look_up(node, "pages/indexes/length/keys")
            self.assertEqual(page.get("keys") or page["code"], BY_LENGTH if status == 200 else "CX116")
        node.cli("regions", "split", "pages.1-of-4")

        def scan(*options):
            return node.cli("scan", "pages", *options, "--index=length").split()

        self.assertEqual(scan(), BY_LENGTH)
        self.assertEqual(scan("--start=2", "--end=11", "--descending"), BY_LENGTH[10:1:-1])
        self.assertEqual(scan("text", "--equal=2"), [BY_LENGTH[2], '"tt"'])
        self.assertEqual(scan("--count", "--key-prefix=page1"), ["3"])
        cursor = look_up(node, "pages/indexes/length/keys", limit=5)[1]["next"]
        self.assertEqual(scan("--after", cursor), BY_LENGTH[5:])
        for name, value in [("equal", "long"), ("order", "up"), ("limit", 0), ("after", "page1"), ("from", 1)]:
            self.assertEqual(look_up(node, "pages/indexes/length/keys", **{name: value})[0], 400, name)
        described = node.get("/openapi.json")["paths"]["/v1/groups/pages/indexes/length/scan/text"]["get"]
        self.assertEqual(described["parameters"][0]["schema"]["type"], "integer")

        page = self.open(f"http://{node.http}/console#/actors/pages")
        page.get_by_role("link", name="Indexes").click()
        page.get_by_label("From value").fill("9")
        page.get_by_label("Order").select_option("descending")
        expect(page.locator(".keys li")).to_have_text(BY_LENGTH[:8:-1])
        page.get_by_role("button", name="Count").click()
        expect(page.get_by_text("Matching keys: 3")).to_be_visible()
        self.look(page, "indexes")

    def test_an_eventual_family_has_an_index_of_tuples(self):
        [node] = start(self.cluster(1, program="mixed"))
        for key, name in [("ann", "tea"), ("ann", "teapot"), ("bob", "tea"), ("eve", "jam")]:
            eventually(lambda key=key, name=name: node.get(f"/v1/groups/carts/keys/{key}/commands/put", {"name": name}))
        node.get("/v1/groups/carts/keys/bob/commands/take", {"name": "tea"})
        node.get("/v1/groups/carts/keys/eve", method="DELETE")

        def keys(**conditions):
            return eventually(lambda: node.get(f"/v1/groups/carts/indexes/item/keys?{urlencode(conditions)}"))["keys"]

        for _ in "before", "after a crash":
            self.assertEqual(keys(), ["ann", "bob"])
            self.assertEqual(keys(equal='[true, "tea"]'), ["bob"])
            self.assertEqual(keys(equal="[false]"), ["ann"])
            self.assertEqual(keys(equal='[false, "teap"]'), [])
            self.assertEqual(keys(prefix='[false, "teap"]'), ["ann"])
            self.assertIn("JSON array", look_up(node, "carts/indexes/item/keys", equal="tea")[1]["detail"])
            kill([node])
            start([node])
