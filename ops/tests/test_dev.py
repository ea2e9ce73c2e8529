"""`dev` with a failing start, a rebuilt program or wrong data. Its other tests are in examples/tests/it/dev.rs."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

from cluster import EXAMPLES, Case, cli, eventually, request

COMMAND = [EXAMPLES / "fixture", "dev", "--base-port=5700", "--shutdown-grace=200ms"]
NODE_2 = "127.0.0.1:5702"


class Starts(Case):
    def test_a_failed_start_ends_the_cluster(self) -> None:
        failures = {
            "error": "error: CX410 the price list is missing",
            "panic": "the price list is missing",
            "abort": "SIGABRT",
            "exit": "exit status: 7",
            "return": "end `main` with `node.run().await`",
        }
        for failure, message in failures.items():
            with self.subTest(failure):
                environment = {"START_OF_NODE_2": failure, "TMPDIR": os.getcwd()}
                done = subprocess.run(COMMAND, env=environment, capture_output=True, text=True, timeout=40, check=False)
                self.assertEqual(done.returncode, 1, done)
                self.assertEqual(done.stderr.count(message), 1, done)
                self.assertIn("node 2 ended during its start", done.stderr.splitlines()[-1])
                pids = re.findall(r"pid (\d+)", done.stdout)
                self.assertEqual([Path("/proc", pid).exists() for pid in pids], [False] * 3)
                self.assertEqual(list(Path().glob("fixture-dev-*")), [])

    def test_a_node_that_is_killed_during_its_start_comes_back(self) -> None:
        log = Path("dev/log")
        log.parent.mkdir()
        with log.open("a") as file:
            dev = subprocess.Popen(COMMAND, env={"START_OF_NODE_2": "hang"}, stdout=file, stderr=file)
        self.addCleanup(dev.wait)
        self.addCleanup(dev.terminate)

        def await_process(restarts: int) -> int:
            pids = eventually(lambda: re.findall(r"node 2 .*pid (\d+)", log.read_text())[restarts:])
            eventually(lambda: request(NODE_2, "/livez")[0] == 200)
            return int(pids[0])

        os.kill(await_process(0), signal.SIGKILL)
        os.kill(await_process(1), signal.SIGTERM)
        await_process(2)
        with self.assertRaises(ConnectionError):
            request(NODE_2, "/v1/dev/kill", method="POST")
        await_process(3)


class Mistakes(Case):
    def setUp(self) -> None:
        shutil.copy(EXAMPLES / "counter", "counter")
        self.log = Path("dev/log")
        self.log.parent.mkdir()
        with self.log.open("a") as file:
            self.dev = subprocess.Popen(["./counter", "dev", "--data=data"], stdout=file, stderr=file)
        self.addCleanup(self.dev.wait)
        self.addCleanup(self.dev.terminate)
        self.await_ready()

    def await_ready(self) -> None:
        eventually(lambda: all(request(f"127.0.0.1:{port}", "/readyz")[0] == 200 for port in (4701, 4702, 4703)))

    def test_a_node_comes_back_after_a_rebuild(self) -> None:
        os.remove("counter")
        shutil.copy("/bin/false", "counter")
        os.kill(int(re.findall(r"node 2 .*pid (\d+)", self.log.read_text())[0]), signal.SIGKILL)
        eventually(lambda: "node 2 is back" in self.log.read_text())
        self.await_ready()

    def test_a_node_that_cannot_restart_does_not_end_the_others(self) -> None:
        pid = int(re.findall(r"node 2 .*pid (\d+)", self.log.read_text())[0])
        os.kill(pid, signal.SIGSTOP)
        os.rename("data/node-2", "moved")
        Path("data/node-2").touch()
        os.kill(pid, signal.SIGKILL)
        eventually(lambda: "node 2 has failed to start 3 times" in self.log.read_text())
        self.assertEqual(cli("call", "hits", "add", "by=1").strip(), "1")

    def test_data_that_does_not_fit_is_refused(self) -> None:
        cli("backup", "save", "saved")
        cli("backup", "restore", "saved", "restored")
        self.dev.terminate()
        self.dev.wait()
        for directory in ("restored", "data/node-1"):
            self.assertIn("the data of a single node", cli("dev", "--data", directory, code=2))
            self.assertFalse(Path(directory, "node-1").exists())
        self.assertIn("give --nodes 3", cli("dev", "--data=data", "--nodes=5", code=2))
        self.assertFalse(Path("data/node-4").exists())
        self.assertIn("cannot create the directory saved", cli("dev", "--data=saved", code=1))
