"""/openapi.json describes the real answers, and clients that are generated from it call a node."""

import contextlib
import http.client
import json
import shutil
from pathlib import Path
from urllib.parse import urlencode

import jsonschema
from cluster import TOOLS, Case, eventually, run, start

PYTHON = """
import sys
from generated import Client, models
from generated.api.cluster import status
from generated.api.shop import shop_add, shop_get, shop_quote, shop_scaled

client = Client(base_url=sys.argv[1])
for _ in range(2):
    assert shop_add.sync(client=client, body=models.ShopAddBody(by=2), idempotency_key="k").reply == 2
assert shop_add.sync(client=client, body=models.ShopAddBody(by=3), idempotency_key="k").code == "CX160"
assert shop_get.sync(client=client).reply == 2
assert shop_scaled.sync(client=client, numbers="[1,2]", by=3).reply == [3, 6]
assert status.sync(client=client)["node"] == 1

def quote(pens):
    counts = models.BasketInputCounts.from_dict({"pen": pens})
    body = models.ShopQuoteBody(models.BasketInput(counts=counts, speed=models.SpeedInput.FAST))
    return shop_quote.sync(client=client, body=body).reply

assert (quote(1).ok.counts["pen"], quote(0).err, quote(10).err.too_many.limit) == (1, "Empty", 9)
"""

TYPESCRIPT = """
import createClient from "openapi-fetch";
import type { paths as Shop } from "./shop.js";
import type { paths as Bank } from "./bank.js";

const shop = createClient<Shop>({ baseUrl: "SHOP" });
const quoted = await shop.POST("/v1/groups/shop/commands/quote", {
  body: { basket: { counts: { pen: 4 }, speed: "Slow" } },
});
const reply = quoted.data!.reply;
// @ts-expect-error: the argument is a number.
const wrong = await shop.POST("/v1/groups/shop/commands/add", { body: { by: "one" } });

const bank = createClient<Bank>({ baseUrl: "BANK" });
const params = { path: { key: "a b" } };
await bank.POST("/v1/groups/bank/keys/{key}/commands/deposit", { params, body: { cents: 7 } });
const cents: number = (await bank.GET("/v1/groups/bank/keys/{key}/queries/balance", { params })).data!.reply;
console.log("Ok" in reply && reply.Ok.counts.pen, wrong.error?.code, cents);
"""


class OpenApi(Case):
    def test_generated_clients_work(self):
        shop, bank = self.node(1), self.node(1, "bank")
        bank.env["TRANSFERS"] = "0"
        start([shop, bank])
        eventually(lambda: bank.request("/v1/groups/bank")[0] == 200)
        for name, node in ("shop", shop), ("bank", bank):
            Path(f"{name}.json").write_text(json.dumps(node.get("/openapi.json")))
            run("openapi-typescript", f"{name}.json", "-o", f"{name}.ts")

        options = ["--meta=none", "--output-path=generated", "--fail-on-warning"]
        run("openapi-python-client", "generate", "--path=shop.json", *options)
        run("python", "-", f"http://{shop.http}", input=PYTHON)

        Path("node_modules").symlink_to(TOOLS / "node_modules")
        shutil.copy(TOOLS / "package.json", ".")
        program = TYPESCRIPT.replace("SHOP", f"http://{shop.http}").replace("BANK", f"http://{bank.http}")
        Path("main.ts").write_text(program)
        run("tsc", "--strict", "--skipLibCheck", "--target", "es2022", "--module", "nodenext", "main.ts")
        self.assertEqual(run("node", "main.js"), "4 CX150 7\n")


# Values for the parameters and arguments with these names.
SAMPLES = {
    "key": "1",
    "index": "item",
    "name": "names",
    "text": "t",
    "id": "2",
    "order": "forget",
    "reason": "a test",
    "question": "1",
}


class Answers(Case):
    def check(self, node, method, template, query="", headers=(), **values):
        """Calls a route, compares the answer with the document, and returns its status."""
        operation = self.document["paths"][template][method]
        values = SAMPLES | values
        body = None
        for media_type, content in operation.get("requestBody", {}).get("content", {}).items():
            arguments = {name: values.get(name) for name in content["schema"].get("required", [])}
            body = json.dumps(arguments) if media_type == "application/json" else urlencode(arguments)
        with contextlib.closing(http.client.HTTPConnection(node.http, timeout=30)) as connection:
            connection.request(method.upper(), template.format(**values) + query, body, dict(headers))
            answer = connection.getresponse()
            media_type = answer.getheader("Content-Type").split(";")[0]
            described = operation["responses"].get(str(answer.status), operation["responses"]["default"])["content"]
            self.assertIn(media_type, described, f"{method} {template}: {answer.status}")
            if answer.getheader("Session-Token") or template.endswith("/watch"):
                self.assertIn("Session-Token", [parameter["name"] for parameter in operation["parameters"]], template)
            if answer.getheader("Session-Token"):
                self.assertIn("Session-Token", operation["responses"]["200"]["headers"], template)
            if "json" in media_type:
                schema = described[media_type]["schema"] | {"components": self.document["components"]}
                jsonschema.Draft202012Validator(schema).validate(json.load(answer))
        return answer.status

    def test_each_route_answers_as_described(self):
        first, second = start(self.cluster(2, program="mixed"))
        self.document = first.get("/openapi.json")
        routes = [(method, template) for template, methods in self.document["paths"].items() for method in methods]
        calls = [{"group": "bank", "key": "1", "call": "book", "arguments": {"name": "n"}}]
        for method, template in routes:
            parameters = [parameter["name"] for parameter in self.document["paths"][template][method]["parameters"]]
            query = "?preview=true" if "preview" in parameters else ""
            for group in ["diary", "bank", "trips"] if "{group}" in template else [None]:
                status = self.check(first, method, template, query, group=group, calls=calls)
            if "{group}" not in template and any(part in template for part in ["/scan/", "/queries/", "/indexes/"]):
                self.assertEqual(status, 200, template)

        self.assertIn('"timeout"', json.dumps(self.document["paths"]["/v1/transactions"]["post"]["requestBody"]))

        third = self.node(3, "mixed")
        third.start(join=first.peer, listen=third.peer)
        eventually(lambda: third.request("/v1/sagas/trips")[0] != 404)
        self.assertEqual(self.check(third, "get", "/readyz"), 503)
        (second.home / "disk-is-slow").touch()
        self.assertEqual(self.check(first, "post", "/v1/members", "?id=3", {"Consensus-Deadline": "50ms"}), 202)
