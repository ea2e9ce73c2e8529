"""Clients that are generated from /openapi.json call a node."""

import json
import shutil
from pathlib import Path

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
