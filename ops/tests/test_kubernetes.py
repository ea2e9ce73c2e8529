"""Runs the shell blocks of docs/operating.md#kubernetes, with the command and the settings of the manifest."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import kubectl
from cluster import EXAMPLES, OPS, Case, Writer, credentials, eventually, request, run
from kubectl import CONTAINER, IMAGE, PODS, SERVICE
from manual import blocks

DEFINITIONS, SET_UP, UPDATE, REPLACE = blocks("docs/operating.md#kubernetes", "sh")


def command(script):
    stand_in = f'PATH={EXAMPLES}:$PATH; kubectl() {{ python -B {kubectl.__file__} "$@"; }}\n'
    return ["bash", "-ec", stand_in + DEFINITIONS + script]


def shell(script):
    return run(*command(script))


class Kubernetes(Case):
    def test_the_page_works(self):
        shell("""
            ip link add pods up type bridge && ip address add 10.0.1.100/24 dev pods
            echo 127.0.0.1 localhost > hosts && mount --bind hosts /etc/hosts
            for i in 1 2 3; do
              ip netns add counter-$i && echo 10.0.1.$i counter-$i.counter >> hosts
              ip link add pod$i up master pods type veth peer eth0 netns counter-$i
              ip -n counter-$i address add 10.0.1.$i/24 dev eth0
              ip -n counter-$i link set eth0 up && ip -n counter-$i link set lo up
            done""")
        self.addCleanup(shell, "umount --lazy /etc/hosts")
        for pod in PODS:
            self.addCleanup(kubectl.stop, pod, signal.SIGKILL)
        shell(SET_UP)
        self.assertIn("valid for node 2", shell("kubectl exec counter-2 -- counter config check"))
        writer = Writer(list(map(kubectl.address, PODS)), "hits", lambda: credentials("tls/admin"))
        writer.await_progress()

        self.lose_volumes("counter-3")
        with subprocess.Popen(command(UPDATE), stderr=subprocess.PIPE, text=True) as update:
            waits = update.stderr.readline()
            update.kill()
        self.assertIn("disruption budget", waits)
        writer.await_progress()
        shell(REPLACE)
        shell(UPDATE)
        count = writer.finish()

        shell(f"kubectl delete pod {' '.join(PODS)}; ready")
        self.assertEqual(int(shell("kubectl exec counter-3 -- counter call hits get")), count)

        # Two founders with empty volumes found no second cluster.
        kubectl.stop("counter-3")
        self.lose_volumes("counter-1", "counter-2")
        for pod in "counter-1", "counter-2":
            status, reason = request(kubectl.address(pod), "/readyz", tls=credentials())
            self.assertEqual((status, "is empty" in reason), (503, True), reason)
            self.assertEqual(os.listdir(f"data-{pod}"), [])

    def lose_volumes(self, *pods):
        for pod in pods:
            kubectl.stop(pod, signal.SIGKILL)
            shutil.rmtree(f"data-{pod}")
        shell(f"kubectl delete pod {' '.join(pods)}")
        eventually(lambda: all(kubectl.passes(pod, it) for pod in pods for it in ("startupProbe", "livenessProbe")))

    def test_ports_and_paths_fit_each_other(self):
        env = kubectl.environment("counter-2")
        self.assertEqual(CONTAINER["args"], json.loads(IMAGE["CMD"]))
        ports = [int(env[f"CONSENSUS_{name}"].split(":")[1]) for name in ("HTTP", "LISTEN")]
        self.assertEqual([it["containerPort"] for it in CONTAINER["ports"]], ports)
        self.assertEqual([it["port"] for it in SERVICE["spec"]["ports"]], ports)
        self.assertEqual(list(map(int, IMAGE["EXPOSE"].split())), ports)

        mounts = {it["name"]: it["mountPath"] for it in CONTAINER["volumeMounts"]}
        self.assertEqual(env["CONSENSUS_TLS__DIR"], mounts["node-2"])
        unit = re.findall("(?:WorkingDirectory|ReadWritePaths)=(.*)", (OPS / "counter.service").read_text())
        homes = {*unit, IMAGE["WORKDIR"], IMAGE["VOLUME"], os.path.dirname(env["CONSENSUS_DATA"])}
        self.assertEqual(homes, {mounts["data"]})
        self.assertTrue(shutil.which(Path(IMAGE["COPY"].split()[1]).name, path=EXAMPLES))

    def test_pods_meet_the_security_level_restricted(self):
        pod = kubectl.SPEC["template"]["spec"]
        context = pod["securityContext"] | CONTAINER["securityContext"]
        required = {
            "runAsNonRoot": True,
            "allowPrivilegeEscalation": False,
            "seccompProfile": {"type": "RuntimeDefault"},
            "capabilities": {"drop": ["ALL"]},
        }
        self.assertEqual({name: context.get(name) for name in required}, required)
        self.assertTrue(all("secret" in volume for volume in pod["volumes"]))

    def test_images_have_full_names(self):
        for name in re.findall(r"^FROM (\S+)", (OPS / "Containerfile").read_text(), re.MULTILINE):
            self.assertRegex(name, r"^\w+\.[\w.]+/")
