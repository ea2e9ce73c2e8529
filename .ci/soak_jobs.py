"""The jobs of `make soak` and `make release-check`. The script `soak` beside this file runs them."""

import os
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

# The release with whose programs and nodes this one must work.
PREVIOUS_RELEASE = "6a99773"

NEXTEST = "cargo nextest run --profile soak"

# The tests that `make build-tests` has built. The Makefile passes their packages and features.
BUILT_TESTS = f"EXAMPLES_ARE_BUILT=1 {NEXTEST} {os.environ['EVERYTHING']}"

# These searches compute for so long that an optimized build pays.
OPTIMIZED = f"{NEXTEST} --release"
WHOLE_NODES = f"{OPTIMIZED} -p consensus-actors --lib --no-capture"
SERVICES = f"{OPTIMIZED} -p examples --features simulation,workflows --example auction --example billing"
EXHAUSTIVE = f"{OPTIMIZED} -p consensus-core --test exhaustive --test exhaustive_paxos --test atomic_commit"

# The name, the number of seeds, and the arguments of `consensus sim --protocol`.
SIMULATIONS = [
    ("raft", 2000, "raft --seconds 20 --ops 400"),
    ("raft-three-nodes", 1000, "raft --seconds 20 --ops 400 --nodes 3"),
    ("raft-long", 100, "raft"),
    ("multi_paxos", 1000, "multi_paxos --seconds 20 --ops 400"),
    ("multi_paxos-three-nodes", 1000, "multi_paxos --seconds 20 --ops 400 --nodes 3"),
    ("zab", 1000, "zab --seconds 20 --ops 400"),
    ("zab-three-nodes", 1000, "zab --seconds 20 --ops 400 --nodes 3"),
    ("epaxos", 1000, "epaxos --seconds 20 --ops 200"),
    ("epaxos-three-nodes", 1000, "epaxos --seconds 20 --ops 200 --nodes 3"),
    ("pbft", 200, "pbft --profile byzantine --seconds 20 --ops 100"),
    ("pbft-seven-nodes", 30, "pbft --profile byzantine --seconds 20 --ops 100 --nodes 7"),
    ("paxos", 500, "paxos --seconds 20 --ops 400"),
    ("fast_paxos", 500, "fast_paxos --seconds 20 --ops 400"),
    ("eventual", 200, "eventual --seconds 20 --ops 400"),
]

# The arguments of `consensus sim --mutants`.
HUNTS = [
    "raft",
    "multi_paxos",
    "zab --seconds 20 --ops 200",
    "epaxos --seconds 20 --ops 200",
    "pbft --seconds 20 --ops 100",
    "paxos",
    "fast_paxos",
    "eventual",
]

# The tests named `soak_*` are divided among this many jobs.
SLOW_TEST_JOBS = 8

# The known bugs of whole nodes are divided among this many jobs.
NODE_HUNT_JOBS = 8


@dataclass(frozen=True)
class Job:
    """A shell command. Its name includes its seeds, because results are remembered by name."""

    name: str
    command: str


@dataclass(frozen=True)
class Search:
    """Tests that read a range of seeds from a variable. An interruption loses at most one job's seeds."""

    name: str
    variable: str
    command: str
    seeds: int
    seeds_per_job: int

    def jobs(self, first_seed: int) -> Iterator[Job]:
        for first in range(first_seed, first_seed + self.seeds, self.seeds_per_job):
            seeds = f"{first}..{first + self.seeds_per_job}"
            yield Job(f"{self.name}-{seeds}", f"{self.variable}={seeds} {self.command}")


def quick_tests(name: str) -> str:
    """Returns the command for the tests of the first tier that have this text in their name."""
    return f"{BUILT_TESTS} {name} -- --skip soak_"


SEARCHES = [
    Search("effects", "EFFECT_SEEDS", quick_tests("effects::random::"), seeds=10_000, seeds_per_job=2000),
    Search("rows", "ROW_SEEDS", quick_tests("disk::file::"), seeds=100, seeds_per_job=100),
    Search("directory", "DIRECTORY_SEEDS", quick_tests("directory::"), seeds=10_000, seeds_per_job=2000),
    Search("regions", "REGION_SEEDS", quick_tests("regions_move_under"), seeds=10_000, seeds_per_job=1000),
    Search("commit", "ATOMIC_COMMIT_SEEDS", quick_tests("is_atomic_and_ends"), seeds=100_000, seeds_per_job=100_000),
    # It takes 1,000 seeds to check that no fault or action is too rare.
    Search("nodes", "NODE_SEEDS", f"{WHOLE_NODES} whole_nodes_pass", seeds=5000, seeds_per_job=1000),
    Search("auction", "CONSENSUS_SEEDS", f"{SERVICES} money_is_constant", seeds=1000, seeds_per_job=1000),
    Search("refunds", "CONSENSUS_SEEDS", f"{SERVICES} refunds_match_the_books", seeds=200, seeds_per_job=200),
    Search("subscriptions", "CONSENSUS_SEEDS", f"{SERVICES} year_of_subscriptions", seeds=10, seeds_per_job=10),
    Search("operators", "SEEDS", "ops/tests/run test_operators", seeds=200, seeds_per_job=10),
]


def release_jobs() -> Iterator[Job]:
    """Yields what a release needs beyond the soak. CI includes the check of the packages."""
    yield Job("ci", ".ci/run")
    yield Job("update", f"ops/tests/update {PREVIOUS_RELEASE}")
    yield Job("previous-programs", f"ops/tests/previous_programs {PREVIOUS_RELEASE}")


def all_jobs(first_seed: int, target: Path) -> Iterator[Job]:
    simulator = shlex.join([str(target / "debug/consensus"), "sim"])
    for name, count, arguments in SIMULATIONS:
        command = f"{simulator} --protocol {arguments} --seed {first_seed} --seeds {count}"
        yield Job(f"sim-{name}-{first_seed}..{first_seed + count}", command)

    for part in range(1, SLOW_TEST_JOBS + 1):
        yield Job(f"slow-tests-{part}", f"{BUILT_TESTS} soak_ --partition slice:{part}/{SLOW_TEST_JOBS}")
    yield Job("failovers", f"FAILOVER_SECONDS=60 {BUILT_TESTS} -E 'test(/^failover::/)'")
    yield Job("bank", f"BANK_SECONDS=120 {BUILT_TESTS} money_survives_the_death_of_nodes")
    yield Job("replacements", "ops/tests/run test_replace")
    for topic in "alerts", "protocols", "sharding":
        yield Job(topic, f"ops/tests/run test_{topic}")
    yield Job("kills", "KILL_SECONDS=600 ops/tests/run test_effects")
    yield Job("git-dependency", "ops/tests/packages git")
    yield Job("rustdoc", "make doc")
    yield Job("exhaustive", f"LONG_SEARCHES=1 {EXHAUSTIVE}")

    for search in SEARCHES:
        yield from search.jobs(first_seed)

    # A hunt shows that some seed catches each mutant. Fresh seeds add nothing to that, so it begins at 0.
    for arguments in HUNTS:
        protocol = arguments.split()[0]
        yield Job(f"hunt-{protocol}", f"{simulator} --mutants {arguments}")
    yield Job("hunt-services", f"{BUILT_TESTS} planted_bugs::")
    for part in range(1, NODE_HUNT_JOBS + 1):
        share = f"NODE_BUG_SHARE={part}/{NODE_HUNT_JOBS}"
        yield Job(f"hunt-nodes-{part:02}", f"{share} {WHOLE_NODES} whole_nodes_show_known_bugs")
