"""Runs the shell blocks of docs/operating.md, with a network namespace for each machine."""

import os
import re
import time
from pathlib import Path

import certificates
from cluster import EXAMPLES, OPS, Case, Writer, credentials, eventually, request, run

PAGE = (OPS.parent / "docs/operating.md").read_text()


class Runbooks(Case):
    def setUp(self):
        sections = PAGE.split("\n## ")
        self.blocks = {it.split("\n")[0]: re.findall(r"```sh\n(.*?)```", it, re.S) for it in sections}
        # test_kubernetes runs these.
        del self.blocks["Kubernetes"]
        self.definitions = self.blocks["Set up"].pop(1)
        self.env = {
            **os.environ,
            "PATH": f"{EXAMPLES}:{os.environ['PATH']}",
            "BASH_ENV": OPS / "tests/machines.sh",
            "MACHINES": Path.cwd(),
            "UNIT": OPS / "counter.service",
        }
        self.shell("""
            ip link add switch up type bridge && ip address add 10.0.0.100/24 dev switch
            echo 127.0.0.1 localhost > hosts && mount --bind hosts /etc/hosts
            for i in 1 2 3 4; do
              mkdir n$i && ip netns add n$i && echo 10.0.0.$i n$i >> hosts
              ip link add port$i up master switch type veth peer eth0 netns n$i
              ssh n$i "ip address add 10.0.0.$i/24 dev eth0; ip link set eth0 up; ip link set lo up"
            done""")
        self.addCleanup(self.shell, "kill -9 $(cat n?/pid) || true; umount --lazy /etc/hosts")

    def shell(self, script, **options):
        return run("bash", "-ec", self.definitions + script, env=self.env, **options)

    def follow(self, section, **options):
        """Runs the next block of a section."""
        began = time.monotonic()
        output = self.shell(self.blocks[section].pop(0), **options)
        print(f"  {section}: {time.monotonic() - began:.1f} s")
        return output

    def value(self, host="n1"):
        return int(self.shell(f"counter call hits get --addr {host}:4701"))

    def test_the_page_works(self):
        self.follow("Set up")
        self.follow("Set up")
        self.follow("Back up")
        self.maintain_while_writing()
        self.move_a_node()
        self.lose_two_disks()
        self.follow("Restore a backup")
        self.assertEqual(self.value(), 1)
        self.let_certificates_expire()

        self.shell("kill -9 $(cat n3/pid)")
        eventually(lambda: "node 3 cannot be reached" in self.shell("counter doctor", code=None))
        self.follow("A node is dead", code=1)
        self.follow("A node is dead")
        self.assertEqual(self.value("n4"), 1)
        self.assertRegex(Path("n1/log").read_text(), 'audit.*caller="admin".*members/3/replace')
        self.assertEqual([section for section, left in self.blocks.items() if left], [])

    def maintain_while_writing(self):
        writer = Writer([f"n{i}:4701" for i in (1, 2, 3)], "hits", lambda: credentials("tls/admin"))
        for section in "Renew certificates", "Replace the authority", "Update", "A release goes wrong":
            self.follow(section)
            writer.await_progress()
        print(f"  {writer.count} writes meanwhile; the longest took {writer.longest:.2f} s")
        Path("n2/disk-is-full").touch()
        eventually(lambda: "full" in request("n2:4701", "/readyz", tls=credentials())[1])
        self.assertIn("is full", self.follow("A disk is full", code=1))
        writer.await_progress()
        Path("n2/disk-is-full").unlink()
        self.follow("A disk is full")
        self.assertEqual(writer.finish() + 1, self.value())

    def move_a_node(self):
        Path("hosts").write_text(Path("hosts").read_text().replace("10.0.0.3 ", "10.0.0.33 "))
        self.shell("""
            ssh n3 'systemctl stop; ip address flush eth0; ip address add 10.0.0.33/24 dev eth0; systemctl start'
            ready n3""")
        self.assertEqual(self.value("n3"), self.value())

    def lose_two_disks(self):
        value = self.value()
        self.shell("kill -9 $(cat n2/pid n3/pid); rm -r n2/data; mv n3/data n3/found-again")
        self.assertIn("What may be lost", self.follow("The majority is gone"))
        self.follow("The majority is gone", input="prod\n")
        self.assertEqual(self.value("n2"), value)

        self.shell("ssh n3 'systemctl stop; rm -r data; mv found-again data; systemctl start'")
        eventually(lambda: "not come from the same restore" in self.shell("counter doctor", code=None))
        self.assertEqual(request("n3:4701", "/readyz", tls=credentials())[0], 503)
        self.assertEqual(int(self.shell("counter call hits add by=1")), value + 1)

    def let_certificates_expire(self):
        for i in 1, 2, 3:
            short = certificates.make("n", certificates.authority_in("tls"), [f"node-{i}", f"n{i}"], seconds=10)
            certificates.store(f"n{i}/tls", short)
            self.shell(f"ssh n{i} systemctl restart")
        eventually(lambda: "certificate expired" in Path("n1/log").read_text())
        self.assertIn("tls.crt: it or its issuer has expired", self.follow("Certificates expired", code=1))
        self.follow("Certificates expired")
