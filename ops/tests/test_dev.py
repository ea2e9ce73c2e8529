"""`dev` with a program whose start fails or does not end. Its other tests are in examples/tests/it/dev.rs."""

import os
import re
import signal
import subprocess
from pathlib import Path

from cluster import EXAMPLES, Case, eventually, request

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
