"""Import, export, batches and the deletion of a prefix, with real processes."""

import http.server
import json
import shutil
import signal
import subprocess
import threading
from pathlib import Path

import duckdb
from browser import BrowserCase, expect
from cluster import EXAMPLES, PORTS, cli, eventually, run, start

# Each account has two rows, so a lost or repeated deposit shows in its balance.
TABLE = r"""
    CREATE TABLE payment AS SELECT 'k' || n % 2000 AS id, n::numeric AS cents FROM generate_series(1, 4000) n;
    INSERT INTO payment VALUES ('a/b?c#%', 18446744073709551615), (E'two\nlines, "quoted"', 1), ('Zoë', 2)
"""


# `random` has a seed, and gives floats that need all their digits.
TYPES = r"""
    SELECT setseed(0.5);
    CREATE TABLE typed AS SELECT
        'k' || n AS key,
        ((random() - 0.5) * 1e19)::bigint AS big,
        CASE WHEN n % 7 > 0 THEN random() * 10 ^ (n % 40 - 20) END AS ratio,
        random()::real AS small,
        n % 2 = 0 AS flag,
        (random() * 1000)::numeric(8, 3) AS price,
        (ARRAY[NULL, '', ' Zoë ', E'two\nlines\t"quoted"', 'C:\new\', '"x"', 'NULL', '=1+1'])[n % 8 + 1] AS note,
        md5(n::text)::uuid AS token,
        timestamptz '2027-01-01' + n * interval '1.5 hours' AS at,
        substr(sha256(n::text::bytea), n % 34 + 1) AS photo,
        (ARRAY[n, -n, 0])[1:n % 4] AS scores,
        (ARRAY['red', 'dark, "blue"', NULL, 'NULL', '', '{\}'])[1:n % 7] AS tags,
        jsonb_build_object('a "b"', n) AS counts
    FROM generate_series(1, 300) n
"""
COLUMNS = {
    "set_numbers": {"big": "BIGINT", "ratio": "DOUBLE", "small": "FLOAT", "flag": "BOOLEAN"},
    "set_texts": {"price": "DECIMAL(8, 3)", "note": "VARCHAR", "token": "UUID", "at": "TIMESTAMPTZ"},
    "set_lists": {"photo": "UTINYINT[]", "scores": "INT[]", "tags": "VARCHAR[]", "counts": "MAP(VARCHAR, INT)"},
}


def lines_of(path):
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


def progress(job):
    return json.loads(Path(f"{job}.progress").read_text())


def states(node, group):
    node.cli("export", group, "states.jsonl")
    return {line.get("key"): line["state"] for line in lines_of("states.jsonl")}


class Proxy(http.server.BaseHTTPRequestHandler):
    """Passes requests on, and can lose the answers to commands."""

    def do_GET(self):
        self.answer(*self.server.node.request(self.path))

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        answer = self.server.node.request(self.path, body, method=self.command)
        if not (self.server.loses_answers and "dry_run=false" in self.path):
            self.answer(*answer)

    def do_PUT(self):
        self.do_POST()

    def answer(self, status, body):
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class Import(BrowserCase):
    def start_bank(self, count=1, **settings):
        nodes = self.cluster(count, program="bank", **settings)
        for node in nodes:
            node.env["TRANSFERS"] = "0"
        return start(nodes)

    def interrupt_import(self, command):
        """Kills an import of pay.csv once some of its lines are done."""
        with subprocess.Popen([*command, "--rate=2"]) as importer:
            self.addCleanup(importer.kill)
            eventually(lambda: progress("pay.csv")["last_done_line"])
            importer.kill()

    def move_table(self, storage):
        _, sql = self.start_postgres()
        sql(TABLE)
        sql(r"\copy payment TO 'table.csv' CSV HEADER")
        nodes = self.start_bank(3, sharding="range", storage=storage)
        addresses = ",".join(node.http for node in nodes)
        command = [EXAMPLES / "bank", "import", "bank", "deposit", "table.csv", "--key-field=id", "--addr", addresses]
        for node, other in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            importer = self.enterContext(subprocess.Popen([*command, "--rate=150"], stderr=subprocess.DEVNULL))
            self.addCleanup(importer.kill)
            before = eventually(lambda: progress("table.csv"))
            eventually(lambda done=before["last_done_line"]: progress("table.csv")["last_done_line"] > done)
            self.assertIn("this import is running", run(*command, code=2))
            split = f"/v1/regions/bank/split?at=k{node.id + 1}"
            eventually(lambda other=other, split=split: other.request(split, method="POST")[0] in (200, 202))
            node.kill()
            importer.kill()
            importer.wait()
            # This is the worst moment for a kill: lines are applied, and the progress does not say so.
            Path("table.csv.progress").write_text(json.dumps(before))
            start([node])
        importer = self.enterContext(subprocess.Popen([*command, "--rate=1000"], stdout=subprocess.PIPE, text=True))
        eventually(lambda: progress("table.csv")["last_done_line"] > before["last_done_line"])
        nodes[0].kill()
        self.assertEqual(importer.communicate(timeout=120)[0], "4003 lines: 4003 applied, 0 refused\n")
        start(nodes[:1])

        nodes[1].cli("export", "bank", "live.jsonl")
        nodes[1].cli("backup", "save", "backup")
        self.assertIn("on their way: 0", run(EXAMPLES / "bank", "export", "bank", "saved.jsonl", "--from-backup=backup"))
        table = "SELECT id, sum(cents) FROM read_csv('table.csv', types={cents: 'HUGEINT'}) GROUP BY id ORDER BY id"
        for file in "live.jsonl", "saved.jsonl":
            export = f"SELECT key, state.cents FROM '{file}' ORDER BY key"
            self.assertEqual(duckdb.sql(export).fetchall(), duckdb.sql(table).fetchall())
            self.assertEqual(Path(file).stat().st_mode & 0o777, 0o600)
        self.assertGreater(len(nodes[1].get("/v1/regions")["regions"]), 1)

        moment = nodes[0].get("/v1/moments", {"groups": ["bank"]})["id"]
        nodes[0].cli("call", "bank", "deposit", "--key=k1", "cents=1")
        for node in nodes:
            _, answer = node.request("/v1/groups/bank/keys/k1/queries/balance", headers={"Consensus-Moment": moment})
            self.assertEqual(answer["reply"], 1 + 2001)

    def test_table_moves_into_memory(self):
        self.move_table("memory")

    def test_table_moves_to_disk(self):
        self.move_table("disk")

    def test_mistakes_apply_nothing_twice(self):
        (node,) = self.start_bank(idempotency_keys_max=40)
        node.call("deposit", "bank/keys/a", cents=10)
        Path("fees.csv").write_text('Fees\nKey;Cents\na;7\na;4\na;1,234\na;-1\na;3\n')
        command = ["import", "bank", "withdraw", "fees.csv"]
        self.assertIn("5 lines: 3 valid, 2 refused", node.cli(*command, "--dry-run", code=1))
        self.assertEqual(node.query("balance", "bank/keys/a"), 10)
        for said in "5 lines: 2 applied, 3 refused", "has applied 2 lines and refused 3":
            self.assertIn(said, node.cli(*command, code=1))
            self.assertEqual([line["line"] for line in lines_of("fees.csv.refused")], [4, 5, 6])
        Path("fees.csv").write_text("key,cents\n" + "a,1\n" * 40)
        self.assertIn("a file of this name had other lines", node.cli(*command, code=1))
        self.assertIn("needs 40 idempotency keys", node.cli(*command, "--job=new", code=1))
        self.assertIn("is not an export", node.cli("export", "bank", "fees.csv", code=2))
        self.assertEqual(states(node, "bank")["a"]["cents"], 0)
        self.assertIn("has no state", node.cli("export", "bank", "states.jsonl", "--key=typo", code=1))
        self.assertEqual(len(lines_of("states.jsonl")), 1)

    def test_integer_keys_are_exported_by_value(self):
        [node] = start(self.cluster(1, program="mixed"))
        node.get("/v1/groups/relays/keys/12/commands/pass", {"name": "x"})
        eventually(lambda: node.query("names", "relays/keys/0"))
        node.cli("backup", "save", "backup")
        for bounds, expected in (["--start=2", "--end=11"], range(2, 11)), (["--start=9"], range(9, 13)), (["--key=10"], [10]):
            node.cli("export", "relays", "live.jsonl", *bounds)
            run(node.program, "export", "relays", "saved.jsonl", "--from-backup=backup", *bounds)
            for file in "live.jsonl", "saved.jsonl":
                self.assertEqual(sorted(int(line["key"]) for line in lines_of(file)), list(expected), (file, bounds))

    def test_each_payment_counts_once(self):
        (node,) = self.start_bank()

        def pay(name, text, *flags, code=0):
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
            return node.cli("import", "bank", "deposit", name, *flags, code=code)

        # An import that could apply nothing does not count.
        pay("monday.csv", "key,cents\na,-1\nb,1O\n", code=1)
        pay("monday.csv", "key,cents\na,1\nb,10\n")
        self.assertIn("--job", pay("monday-2.csv", "key,cents\na,1\nb,11\n", code=1))
        pay("tuesday.csv", "key,cents\na,2\nb,20\nc,1OO\n", code=1)
        node.cli("backup", "save", "backup")
        node.kill()
        shutil.rmtree(node.data)
        cli("backup", "restore", "backup", node.data)
        start([node])
        for flags in [], ["--dry-run"]:
            self.assertIn("imported before", pay("new/monday.csv", "key,cents\na,1\nb,10\n", *flags, code=1))
            self.assertIn('"monday.csv"', pay("wednesday.csv", "Cents;Key\r\n10;b\r\n1;a", *flags, code=1))
            for name in "new/tuesday.csv", "tuesday-2.csv":
                self.assertIn("--job", pay(name, "key,cents\na,2\nb,20\nc,100\n", *flags, code=1))
        pay("corrections.csv", "key,cents\nc,100\n")
        pay("wednesday.csv", "key,cents\na,1\nb,10\n", "--job=week-1")
        self.assertEqual([state["cents"] for state in states(node, "bank").values()], [4, 40, 100])
        self.assertEqual(len(lines_of("monday.csv.refused.old")), 2)
        self.assertEqual(list(Path().glob("*.progress")), [])

    def test_import_goes_on_without_its_progress_file(self):
        (node,) = self.start_bank()
        Path("pay.csv").write_text("key,cents\n" + "a,1\n" * 100)
        command = [EXAMPLES / "bank", "import", "bank", "deposit", "pay.csv", "--addr", node.http]
        self.interrupt_import(command)
        Path("pay.csv.progress").rename("first.progress")
        self.assertIn("began with --null", run(*command, "--null=-", code=1))
        self.interrupt_import(command)
        # The first run's progress does not say which lines the second run has sent.
        Path("first.progress").replace("pay.csv.progress")
        said = run(*command)
        self.assertIn("100 applied", said)
        self.assertNotIn("an earlier run has done", said)
        self.assertEqual(node.query("balance", "bank/keys/a"), 100)

    def test_old_copy_of_the_progress_file_is_doubted(self):
        (node,) = self.start_bank()
        Path("pay.csv").write_text("key,cents\n" + "a,1\n" * 100)
        command = [EXAMPLES / "bank", "import", "bank", "deposit", "pay.csv", "--addr", node.http]
        self.interrupt_import(command)
        copy = progress("pay.csv") | {"sent": None}
        copy["saved_at"]["secs_since_epoch"] -= 24 * 3600
        Path("pay.csv.progress").write_text(json.dumps(copy))
        self.assertIn("to 101 may have been applied", run(*command, code=3))

    def test_paused_importer_stops_after_a_takeover(self):
        (node,) = self.start_bank()
        Path("other").mkdir()
        for path in "pay.csv", "other/pay.csv":
            Path(path).write_text("key,cents\n" + "a,1\n" * 100)
        command = [EXAMPLES / "bank", "import", "bank", "deposit", "--addr", node.http]
        paused = self.enterContext(subprocess.Popen([*command, "pay.csv", "--rate=2"], stderr=subprocess.PIPE, text=True))
        self.addCleanup(paused.kill)
        eventually(lambda: progress("pay.csv")["last_done_line"])
        paused.send_signal(signal.SIGSTOP)
        self.assertIn("100 applied", run(*command, "other/pay.csv"))
        paused.send_signal(signal.SIGCONT)
        self.assertIn("has taken over", paused.communicate(timeout=120)[1])
        self.assertEqual(node.query("balance", "bank/keys/a"), 100)

    def test_common_types_arrive_unchanged(self):
        _, sql = self.start_postgres()
        sql(TYPES)
        node = self.node(1)
        node.env["TABLE"] = "1"
        start([node])
        eventually(lambda: node.request("/v1/groups/table")[0] == 200)
        # DuckDB gets the original as PostgreSQL's own JSON, with the bytes as a list.
        as_list = "ARRAY(SELECT get_byte(photo, i) FROM generate_series(0, length(photo) - 1) i)"
        state = f"to_jsonb(typed) || jsonb_build_object('photo', {as_list})"
        lines = f"SELECT jsonb_build_object('key', key, 'state', {state}) FROM typed"
        sql(rf"\copy ({lines}) TO 'original.jsonl' (FORMAT csv, QUOTE e'\x01', DELIMITER e'\x02')")
        fields = ", ".join(f'"{name}" {kind}' for columns in COLUMNS.values() for name, kind in columns.items())
        read = f"SELECT key, state FROM read_json(?, columns={{key: 'VARCHAR', state: 'STRUCT({fields})'}})"
        for form, flags in {"csv": ["--null="], "text": ["--escape=\\", r"--null=\N"]}.items():
            for command, columns in COLUMNS.items():
                rows = f"SELECT '{form}/' || key AS key, {', '.join(columns)} FROM typed"
                sql(rf"\copy ({rows}) TO 'table.{form}' (FORMAT {form}, HEADER)")
                node.cli("import", "table", command, f"table.{form}", *flags)
            node.cli("export", "table", "export.jsonl", f"--prefix={form}/")
            both = f"SELECT count(*), count(*) FILTER (a.state IS DISTINCT FROM b.state) FROM ({read}) a, ({read}) b"
            pairs = f"{both} WHERE a.key = '{form}/' || b.key"
            self.assertEqual(duckdb.execute(pairs, ["export.jsonl", "original.jsonl"]).fetchall(), [(300, 0)])
        self.assertEqual(node.call("divide", "table/keys/csv%2Fk8", by=-0.0), "-Infinity")
        state = states(node, "table")["csv/k8"]
        self.assertEqual((state["ratio"], state["note"]), ("-Infinity", None))

    def test_import_does_not_go_on_in_another_cluster_of_the_same_name(self):
        (old,) = self.start_bank()
        Path("pay.csv").write_text("key,cents\n" + "a,1\n" * 100)
        command = [EXAMPLES / "bank", "import", "bank", "deposit", "pay.csv", "--addr", old.http]
        importer = self.enterContext(subprocess.Popen([*command, "--rate=2"], stderr=subprocess.PIPE, text=True))
        self.addCleanup(importer.kill)
        eventually(lambda: progress("pay.csv")["last_done_line"])
        old.kill()
        shutil.rmtree(old.data)
        (new,) = start([old])
        self.assertIn("restored or created anew", importer.communicate(timeout=60)[1])
        run(*command)
        self.assertEqual(new.query("balance", "bank/keys/a"), 100)

    def test_lines_are_not_repeated_after_their_keys_have_expired(self):
        (node,) = self.start_bank(idempotency_key_lifetime="4s")
        proxy = http.server.ThreadingHTTPServer(("127.0.0.1", next(PORTS)), Proxy)
        proxy.node, proxy.loses_answers = node, True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        self.addCleanup(proxy.server_close)
        self.addCleanup(proxy.shutdown)
        Path("in.jsonl").write_text('{"key":1,"cents":5}\n{"key":2,"cents":6}\n{"key":3,"cen')
        command = ["import", "bank", "deposit", "in.jsonl", f"--addr=127.0.0.1:{proxy.server_port}"]
        self.assertIn("expire soon", cli(*command, "--rate=1", code=3))
        proxy.loses_answers = False
        self.assertIn("the lines 1 to 1 may have been applied", cli(*command, code=3))
        self.assertIn("1 applied, 2 refused", cli(*command, "--unfinished=skip", code=1))
        self.assertEqual([line.get("may_have_effect") for line in lines_of("in.jsonl.refused")], [True, None])
        self.assertEqual([state["cents"] for state in states(node, "bank").values()], [5, 6])

    def test_eventual_family(self):
        (node,) = start([self.node(1, program="cart")])
        Path("in.csv").write_text("key,item\n" + "".join(f"old/{number},pen\n" for number in range(300)) + "ada,ink\n")
        node.cli("import", "carts", "put", "in.csv")
        self.assertIn("300; add --yes", node.cli("delete", "carts", "--prefix=old/", code=1))
        self.assertIn("empty prefix", node.cli("delete", "carts", "--prefix=", "--yes", code=1))
        self.assertEqual(node.request("/v1/groups/carts/keys?prefix=", method="DELETE")[0], 400)
        self.assertEqual(node.cli("scan", "carts", "--descending").split()[:2], ["old/99", "old/98"])
        self.assertEqual(node.cli("delete", "carts", "--prefix=old/", "--yes"), "deleted: 300\n")
        self.assertEqual(list(states(node, "carts")), ["ada"])
        node.cli("backup", "save", "backup")
        run(node.program, "export", "carts", "saved.jsonl", "--from-backup=backup")
        self.assertEqual(lines_of("saved.jsonl"), lines_of("states.jsonl"))

    def test_roles_types_and_failures(self):
        cli("tls", "init")
        cli("tls", "client", "tls", "app", "--role=write")
        node = self.node(1)
        node.env |= {"VAULT": "1", "TABLE": "1"}
        node.secure()
        start([node])
        expected = {"a": {"amount": 2**128 - 1, "host": "10.0.0.1"}}
        eventually(lambda: node.request("/v1/groups/vault/export", method="POST")[1].get("states"))
        self.assertEqual(states(node, "vault"), expected)
        self.assertIn("POST /v1/groups/vault/export", node.log())
        eventually(lambda: node.request("/v1/groups/table")[0] == 200)
        self.assertIn("1 states as of", node.cli("export", "table,vault", "today"))
        self.assertEqual([len(lines_of(f"today/{name}.jsonl")) for name in ("table", "vault")], [0, 1])
        self.assertIn("is no family", node.cli("export", "vault,shop", "today", code=1))
        self.assertIn("does not let", node.cli("export", "vault", "--key=secret", code=1))
        self.assertIn("needs operate", cli("export", "shop", "--addr", f"https://{node.http}", "--tls-dir=tls/app", code=1))

        add = {"call": "add", "arguments": {"by": 2}, "idempotency_key": "once"}
        results = node.get("/v1/groups/shop/batch", {"calls": [add, {"call": "add"}, add]})["results"]
        self.assertEqual([result.get("reply") or result["error"]["status"] for result in results], [2, 400, 2])
        self.assertEqual(node.request("/v1/groups/shop/batch", {"calls": [add] * 1001})[0], 413)
        (result,) = node.get("/v1/groups/vault/batch", {"calls": [{"key": "b", "call": "fill"}]})["results"]
        self.assertEqual(result["error"]["code"], "CX195")
        self.assertEqual(states(node, "shop")[None]["value"], 2)

        node.cli("backup", "save", "backup")
        self.assertIn('"value":2', run(node.program, "export", "shop", "--from-backup=backup"))
        self.assertIn("has not hosted", run(node.program, "export", "shopp", "--from-backup=backup", code=1))
        Path("backup").write_bytes(Path("backup").read_bytes()[:-1])
        self.assertIn("damaged", run(node.program, "export", "shop", "half.jsonl", "--from-backup=backup", code=1))
        self.assertFalse(Path("half.jsonl").exists())

    def test_console_shows_a_state(self):
        (node,) = self.start_bank()
        node.call("deposit", "bank/keys/ada", cents=2**64 - 1)
        page = self.open(f"http://{node.http}/console#/actors/bank?key=ada")
        page.get_by_role("button", name="Show state").click()
        expect(page.get_by_text(f'"cents": {2**64 - 1}')).to_be_visible()
        self.look(page, "state")
