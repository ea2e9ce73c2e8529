"""Continuous backups with real processes, a real S3 server over HTTPS, and keys of age."""

import hashlib
import json
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

import certificates
import yaml
from cluster import (
    EXAMPLES,
    OPS,
    PORTS,
    Case,
    Writer,
    await_point,
    cli,
    eventually,
    kill,
    run,
    split_or_merge,
    start,
)
from manual import blocks, steps

TOOL = EXAMPLES.parent / "consensus"


def now():
    return datetime.now(UTC).isoformat()


class Archives(Case):
    def setUp(self):
        self.archive = "archive"
        self.env = {"PATH": f"{EXAMPLES}:{EXAMPLES.parent}:{os.environ['PATH']}"}

    def spawn(self, *command):
        log = Path(tempfile.mkdtemp(dir=".")) / "log"
        with log.open("w") as out:
            process = self.enterContext(subprocess.Popen(command, stdout=out, stderr=out, env=self.env))
        self.addCleanup(process.kill)
        process.log = log.read_text
        return process

    def start_s3(self):
        keys = {"accessKey": "test", "secretKey": "test-secret"}
        Path("s3.json").write_text(json.dumps({"identities": [{"name": "test", "credentials": [keys], "actions": ["Admin"]}]}))
        Path("weed").mkdir()
        ports = {part: next(PORTS) for part in ("master", "volume", "filer", "s3")}
        flags = "-ip=127.0.0.1 -dir=weed -master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=30"
        flags += " -s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.cert.file=s3/tls.crt -s3.key.file=s3/tls.key"
        authority = certificates.make("authority")
        certificates.store("authority", authority)
        certificates.store("s3", certificates.make("s3", authority, hosts=["localhost"]))
        server = self.spawn("weed", "server", *flags.split(), *(f"-{part}.port={port}" for part, port in ports.items()))
        endpoint = f"https://127.0.0.1:{ports['s3']}"
        self.env["SSL_CERT_FILE"] = str(Path("authority/tls.crt").resolve())
        self.env.update(AWS_ENDPOINT_URL=endpoint, AWS_ACCESS_KEY_ID="test", AWS_SECRET_ACCESS_KEY="test-secret")
        create = ["curl", "-sX", "PUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "test:test-secret", "-w", "%{http_code}"]
        create += ["--cacert", self.env["SSL_CERT_FILE"]]
        eventually(lambda: run(*create, f"{endpoint}/backups", code=None) == "200", 90)
        self.archive = "s3://backups/pages"
        return server

    def backup(self, verb, *arguments, **options):
        return run(TOOL, "backup", verb, self.archive, *arguments, env=self.env, **options)

    def follow(self, nodes, *flags):
        addresses = ",".join(node.http for node in nodes)
        return self.spawn(TOOL, "backup", "follow", self.archive, "--every=1s", f"--addr={addresses}", *flags)

    def test_runbook_mends_states_from_s3(self):
        """Before that, the server hangs, and archivers are killed while they upload and delete."""
        server = self.start_s3()
        (node,) = nodes = start(self.cluster(1, program="pages", storage="disk"))
        for key in "damaged", "edited":
            node.call("put", f"pages/keys/{key}", text="first")
        writer = Writer([node.http], "pages/keys/busy", command=("put", {"text": "news"}))
        for _ in range(4):
            archiver = self.follow(nodes, "--full-every=1s", "--keep=1s")
            eventually(lambda archiver=archiver: "deleted" in archiver.log(), 90)
            time.sleep(random.random())
            archiver.kill()
            self.backup("check")
        self.assertNotIn("00000001-", self.backup("list"))

        archiver = self.follow(nodes)
        await_point(archiver)
        server.send_signal(signal.SIGSTOP)
        before = writer.count
        eventually(lambda: writer.count > before + 100)
        node.call("put", "pages/keys/damaged", text="second")
        server.send_signal(signal.SIGCONT)
        await_point(archiver)
        released_at = now()
        node.call("put", "pages/keys/damaged", text="")
        node.call("put", "pages/keys/edited", text="later")
        await_point(archiver)

        self.env["CONSENSUS_ADDR"] = node.http
        for block in blocks("docs/backup.md#a-release-damaged-some-states"):
            for step in steps(block):
                run("bash", "-ec", step.typed.replace("2027-03-01T14:04:30Z", released_at), env=self.env)
        self.assertEqual([node.query("text", f"pages/keys/{key}") for key in ("damaged", "edited")], ["second", "later"])
        self.assertEqual(writer.finish(), node.query("edits", "pages/keys/busy"))
        self.env["AWS_SECRET_ACCESS_KEY"] = "wrong"
        self.assertIn("403", self.backup("list", code=1))
        del self.env["SSL_CERT_FILE"]
        self.assertIn("certificate", self.backup("list", code=1))

    def test_transfers_survive_splits_and_kills(self):
        accounts = ["alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi"]
        settings = {"program": "bank", "storage": "disk", "sharding": "range"}
        nodes = start(self.cluster(**settings))
        self.assertIn("transfers", nodes[0].process.stdout.readline())
        archiver = self.follow(nodes)
        await_point(archiver)
        for _ in range(2):
            eventually(lambda: split_or_merge(nodes[1], ["bank"], accounts))
        nodes[0].kill()
        await_point(archiver)
        # Its endless loop of transfers must not keep a node from ending.
        nodes[1].stop(30)
        kill(nodes)
        self.backup("restore", "restored")
        (node,) = self.cluster(1, seed="restored", **settings)
        node.env["TRANSFERS"] = "0"
        start([node])
        self.assertEqual(sum(node.query("balance", f"bank/keys/{name}") for name in accounts), 8000)
        self.assertIn("name a new folder", self.backup("follow", f"--addr={node.http}", code=1))
        self.assertIn("no node has run", run(node.program, "export", "bank", "--from-backup", node.data, code=1))

    def test_changed_command_is_not_replayed(self):
        """With SKEW, `drift` does something else. A byte at the end of the program makes that another build."""
        nodes = start(self.cluster(digest_every="500ms"))
        archiver = self.follow(nodes)
        await_point(archiver)
        nodes[0].call("drift")
        nodes[0].cli("decide", "color", '"red"')
        eventually(lambda: all((it.status()["comparison"] or {}).get("index") == nodes[0].status()["applied"] for it in nodes))
        await_point(archiver)
        kill(nodes)
        changed = Path(shutil.copy(EXAMPLES / "fixture", "changed")).resolve()
        with changed.open("ab") as file:
            file.write(b"\0")

        def restored(*flags):
            (node,) = self.cluster(1)
            self.backup("restore", node.data, *flags)
            return node

        def refusal(node):
            return run(changed, *node.command()[1:], env={"SKEW": "5"}, code=1)

        node = restored()
        self.assertIn(hashlib.sha256(node.program.read_bytes()).hexdigest(), refusal(node))
        self.assertEqual(start([node])[0].query("get"), 0)
        self.assertIn("red", node.cli("decide", "color", '"blue"', code=None))
        self.assertIn("another state than the old cluster", refusal(restored("--any-build")))
        node = restored("--any-build", "--ignore-digests")
        node.program, node.env["SKEW"] = changed, "5"
        self.assertEqual(start([node])[0].query("get"), 5)

    def test_mistakes_say_what_would_work(self):
        for name in "right", "wrong":
            run("age-keygen", "-o", name)
        public_key = run("age-keygen", "-y", "right").strip()
        cli("tls", "init")
        (node,) = nodes = self.cluster(1, backup_age_max="1h")
        node.secure()
        start(nodes)
        self.assertIn("the cluster has no backup", node.cli("doctor", code=1))
        node.cli("backup", "save", "file")
        self.assertIn("consensus_backup_age_seconds ", node.get("/metrics"))
        self.assertIn("no archive", cli("backup", "restore", "file", "restored", f"--at={now()}", code=2))
        self.assertIn("check its unit", self.backup("follow", "--keep=14m", code=2))
        self.assertNotIn("SECRET", self.backup("follow", "--encrypt-to", Path("right").read_text().split()[-1], code=2))
        self.assertIn("s3://BUCKET", run(TOOL, "backup", "follow", "s3:/backups", code=2))

        archiver = self.follow(nodes, "--encrypt-to", public_key, "--tls-dir=tls/admin")
        first = await_point(archiver)
        archiver.kill()
        early = set(Path("archive").glob("*/data/*"))
        self.assertIn(public_key, self.backup("follow", code=2))
        node.call("add", by=1)
        archiver = self.follow(nodes, "--encrypt-to", public_key, "--tls-dir=tls/admin")
        await_point(archiver)
        archiver.kill()
        self.assertIn("add --identity", self.backup("check"))
        self.assertIn(public_key, self.backup("restore", "restored", "--identity=wrong", code=1))
        self.assertIn("with a zone", self.backup("check", "--at", first.rstrip("Z"), code=2))
        self.assertIn("the first is --at", self.backup("check", "--at=2001-01-01T00:00:00+01:00", code=1))
        self.assertIn("in the future", self.backup("check", "--at=2999-01-01T00:00:00Z", code=1))
        for path in set(Path("archive").glob("*/data/*")) - early:
            path.write_bytes(path.read_bytes()[:-1])
        error = self.backup("restore", "restored", "--identity=right", code=1)
        self.assertFalse(Path("restored").exists())
        intact = re.search(r"is damaged; the nearest intact point is --at (\S+)", error)[1]
        self.assertIn(f"restored the point of {intact}", self.backup("restore", "restored", "--identity=right", "--at", intact))

    def test_unit_and_deployment_have_valid_options(self):
        unit = re.search(r"ExecStart=\S+ (.*)", (OPS / "archiver.service").read_text())[1]
        pod = yaml.safe_load((OPS / "archiver.yml").read_text())["spec"]["template"]["spec"]
        for arguments in shlex.split(unit), pod["containers"][0]["args"]:
            run(TOOL, *arguments, "--parse-only")
