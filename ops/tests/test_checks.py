"""The runner of `make soak`."""

import os
import shutil
import subprocess
from pathlib import Path

from cluster import OPS, Case, eventually, run

JOBS = """
from collections import namedtuple
Job = namedtuple("Job", "name command")
def release_jobs():
    yield Job("update", "true")
def all_jobs(first_seed, target):
    yield Job(f"first-{first_seed}", f"echo {first_seed} >>target/runs")
    yield Job("second", "bash target/second")
    yield Job("third", "echo third >>target/runs")
"""


class Soak(Case):
    """The real runner, in a repository with three short jobs."""

    def setUp(self):
        shutil.copytree(OPS.parent / ".ci", ".ci")
        Path(".ci/soak_jobs.py").write_text(JOBS)
        Path("target").mkdir()
        self.second_job = Path("target/second")
        self.second_job.write_text("true")
        run("git", "init")

    def runs(self):
        return Path("target/runs").read_text().split()

    def test_it_continues_after_an_interruption(self):
        self.second_job.write_text("echo $$ >target/pid; exec sleep 600")
        with subprocess.Popen([".ci/soak", "--first-seed=7"], stdout=subprocess.PIPE, text=True) as soak:
            try:
                job_pid = int(eventually(Path("target/pid").read_text))
                self.assertIn("another soak is running", run(".ci/soak", code=1))
            finally:
                soak.terminate()
            self.assertIn("1 passed, 0 failed, 2 not run", soak.communicate()[0])
        self.assertEqual(soak.returncode, 1)
        self.assertRaises(ProcessLookupError, os.kill, job_pid, 0)

        self.second_job.write_text("true")
        self.assertIn("3 passed, 0 failed, 0 not run", run(".ci/soak", "--first-seed=7"))
        self.assertEqual(self.runs(), ["7", "third"])

    def test_a_job_that_fails_or_hangs_does_not_stop_the_others(self):
        self.second_job.write_text("echo seed 12 fails; false")
        summary = run(".ci/soak", code=1)
        for text in ("seed 12 fails", "repeat: bash target/second", "2 passed, 1 failed"):
            self.assertIn(text, summary)
        self.second_job.write_text("sleep 600")
        self.assertIn("has not ended within", run(".ci/soak", "--hours=0.0001", code=1))

    def test_jobs_do_not_get_the_arguments_of_make(self):
        Path("Makefile").write_text('soak:\n\t.ci/soak $(ARGS)\ninner:\n\ttest -z "$(ARGS)"\n')
        self.second_job.write_text("make inner")
        self.assertIn("1 passed, 0 failed", run("make", "soak", "ARGS=--only second"))

    def test_results_count_only_for_their_sources_and_seeds(self):
        run(".ci/soak")
        Path("soak.log").write_text("not a source")
        run(".ci/soak", "--first-seed=5")
        self.assertEqual(self.runs(), ["0", "third", "5"])
        Path("source.rs").write_text("new")
        run("git", "add", "source.rs")
        self.second_job.write_text("echo changed >source.rs")
        self.assertIn("not counted, because a file has changed", run(".ci/soak", code=1))
        self.assertEqual(self.runs(), ["0", "third", "5", "0"])

    def test_a_release_is_one_commit_with_fresh_seeds(self):
        Path(".gitignore").write_text("target\n__pycache__\n")
        run("git", "add", ".")
        self.assertIn("a release is one commit", run(".ci/soak", "--release", code=1))
        commit = ["git", "-c", "user.name=test", "-c", "user.email=test", "commit", "--allow-empty", "-m", "release"]
        run(*commit)
        self.assertIn("lacks 3 of 4 jobs", run(".ci/soak", "--release", "--only=first"))
        head = run("git", "rev-parse", "HEAD").strip()
        self.assertIn(f"commit {head} can be released", run(".ci/soak", "--release"))
        run(*commit)
        run(".ci/soak", "--release")
        first_seed, _, next_seed = self.runs()
        self.assertEqual(len({"0", first_seed, next_seed}), 3)
