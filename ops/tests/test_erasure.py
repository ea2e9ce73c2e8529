"""Erasure with real processes and files."""

import shutil
from pathlib import Path

from cluster import Case, Writer, cli, eventually, kill, start

SECRET = "12 Secret Street"


def has_secret(file):
    try:
        return SECRET.encode() in file.read_bytes()
    except FileNotFoundError:
        # A running node has deleted it since it was listed.
        return False


def files_with_secret(nodes):
    files = [file for node in nodes for file in Path(node.data).rglob("*") if file.is_file()]
    return [str(file) for file in files if has_secret(file)]


class Erasure(Case):
    def erase_in_restored_cluster(self, storage):
        settings = {"program": "pages", "storage": storage, "sharding": "range"}
        (old,) = start(self.cluster(1, **settings))
        for key, text in ("deleted", SECRET), ("overwritten", SECRET), ("kept", "welcome"):
            old.call("put", f"pages/keys/{key}", text=text)
        old.cli("backup", "save", "backup")
        old.kill()
        cli("backup", "restore", "backup", "restored")
        nodes = start(self.cluster(3, seed="restored", **settings))
        first = nodes[0]
        # This fills a journal file, which the snapshot then releases for reuse.
        for _ in range(24):
            first.call("put", "pages/keys/overwritten", text=SECRET * 50_000)
        first.cli("snapshot", "save", "pages")
        for rows in Path(first.data).glob("rows/*/rows.redb"):
            shutil.copy(rows, rows.with_suffix(".damaged"))
        first.cli("delete", "pages", "--key=deleted")
        first.call("put", "pages/keys/overwritten", text="moved away")
        self.assertIn("--yes", first.cli("erase", code=1))
        self.assertIn("1d or more", first.cli("erase", "--yes", "--history-older-than=1h", code=1))
        self.assertTrue(files_with_secret(nodes))

        writer = Writer([node.http for node in nodes], "pages/keys/busy", command=("put", {"text": "news"}))
        nodes[2].kill()
        eventually(lambda: "n3 is down" in first.cli("erase", "--yes", "--wait=1s", code=1))
        start(nodes[2:])
        eventually(lambda: first.request("/v1/regions/pages/split?at=m", method="POST")[0] in (200, 202))
        self.assertIn("erased on n1, n2, n3", first.cli("erase", "--yes"))
        edits = writer.finish()
        kill(nodes)
        self.assertEqual(files_with_secret(nodes), [])

        start(nodes)
        self.assertEqual(first.query("text", "pages/keys/kept"), "welcome")
        self.assertEqual(first.query("edits", "pages/keys/busy"), edits)

    def test_memory(self):
        self.erase_in_restored_cluster("memory")

    def test_disk(self):
        self.erase_in_restored_cluster("disk")
