"""Checks every command in the manual's `console` blocks, and runs the demonstrations."""

import os
import re
import shlex
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from cluster import Case, eventually, run
from manual import ROOT, Command, Step, blocks, commands, matches, pages, steps
from terminal import Terminal
from workspace import PROGRAMS, built, check_cargo

# Programs that are not ours. Their arguments are checked only if a demonstration runs them.
FOREIGN = {
    "age-keygen", "cp", "curl", "duckdb", "export", "grep", "gunzip", "gzip", "jq", "kill", "less", "npx", "openapi-python-client", "pgrep",
    "podman", "psql", "set", "sleep", "sort", "systemctl", "uniq", "useradd", "wait",
}  # fmt: skip
# Values for the placeholders that a parser would refuse.
PLACEHOLDERS = {"N": "1"}
# The pages whose `sh` blocks are run by test_kubernetes, test_runbooks and test_doctor.
RUNBOOKS = {"docs/operating.md", "docs/pbft.md"}


def check_block(page: str, block: str) -> None:
    functions = re.findall(r"(\w+)\(\) \{", block)
    for step in steps(block):
        for command in commands(step.typed):
            if command.program not in functions:
                check_command(page, command)


def check_command(page: str, command: Command) -> None:
    match [command.program, *command.arguments]:
        case ["taskset", "-c", _, program, *arguments]:
            check_command(page, Command(command.variables, program, arguments))
        case ["cargo", *arguments]:
            if words := check_cargo(arguments):
                parse(page, Command(command.variables, words[0], words[1:]))
        case ["make", *arguments]:
            targets = re.findall(r"^([\w-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
            for argument in arguments:
                assert "=" in argument or argument in targets, f"the Makefile has no target {argument}"
        case [program, *_] if program in PROGRAMS:
            parse(page, command)
        case [script, *_] if "/" in script:
            assert os.access(ROOT / script, os.X_OK), f"there is no script {script}"
        case [program, *_]:
            assert program in FOREIGN, f"unknown program {program}; if it is not ours, add it to FOREIGN"


def parse(page: str, command: Command) -> None:
    """Gives a command to the parser of one of our programs, which does not run it."""
    arguments = [PLACEHOLDERS.get(argument, argument) for argument in command.arguments]
    # After `--`, the flag that stops the program would be a value.
    end = arguments.index("--") if "--" in arguments else len(arguments)
    stopped = [*arguments[:end], "--parse-only", *arguments[end:]]
    if command.program == "consensus":
        run(built("consensus"), *stopped, env=command.variables)
    elif "\n#[consensus_actors::main]" in PROGRAMS[command.program].source.read_text():
        # All these programs have the same parser.
        run(built("counter"), *stopped, env=command.variables)
    elif command.program == "orders":
        # clap checks all arguments before `--help`. It would overlook only a missing one.
        text = run(built("orders"), *arguments, "--help", env=command.variables)
        assert not re.search("Usage: .*<", text), "cannot check a subcommand with required arguments"
    elif command.program == "bench":
        assert page == "docs/performance.md", "the test in examples/bench/main.rs parses only docs/performance.md"
    else:
        assert not arguments, f"the parser of {command.program} is unknown"


class Commands(Case):
    def setUp(self) -> None:
        # A command may name this file with --config.
        Path("consensus.toml").touch()

    def test_every_command_is_valid(self) -> None:
        self.assertTrue(blocks("README.md"))
        for page in pages():
            for block in blocks(page):
                with self.subTest(page=page, block=block.splitlines()[0]):
                    check_block(page, block)

    def test_no_command_is_in_another_kind_of_block(self) -> None:
        self.assertEqual({page for page in pages() if blocks(page, "sh|bash|shell.*")}, RUNBOOKS)
        for page in pages():
            for block in blocks(page, "(?!console$).*"):
                self.assertNotRegex(block, r"(?m)^\$ ", page)

    def test_mistakes_are_found(self) -> None:
        mistakes = {
            "counter dev --storag disk": "unexpected argument",
            "counter dev --storage tape": '"tape" is invalid',
            "counter dev --id 1": "chooses the setting",
            "CONSENSUS_HARTBEAT=1s counter serve": "there is no setting",
            "sleep 1; token=$(queue call jobs | jq .)": "required arguments",
            "for i in 1 2; do counter stats 2>&1; done": "unrecognized subcommand",
            'curl "$(counter stats)"': "cannot find the command",
            "consensus dev": "unrecognized subcommand",
            "consensus check \\\n  history.jsonl": "required arguments",
            "orders load --orders many": "invalid value",
            "countr status": "unknown program",
            "cargo run -p example --bin counter": "no package",
            "cargo run -p consensus-core --example pages": "no example",
            "cargo run -p examples --features mutants --example pages": "no feature",
            "cargo run --example pages -- dev --storage disk": "needs the features",
            "cargo run --example settlement": "needs the features",
            "cargo run --bin counter -- dev --nodes 0": "invalid value",
            "cargo build --relase": "unknown options",
            "cargo test -p examples fail_over": "no test",
            "make everything": "no target",
            "taskset -c 0 comparison/htp": "no script",
        }
        for typed, reason in mistakes.items():
            with self.subTest(typed), self.assertRaisesRegex(AssertionError, reason):
                check_block("README.md", f"$ {typed}")

    def test_parsing_runs_nothing(self) -> None:
        check_block("README.md", "$ counter tls init tls\n$ consensus keys generate keys")
        self.assertEqual(os.listdir(), ["consensus.toml"])


@dataclass
class Demonstration:
    page: str
    # The blocks to run. Each text selects the first block that contains it.
    selectors: list[str]
    # Commands for what the page's prose assumes, and commands that show that its cluster works.
    before: str = ""
    after: str = ""
    # Files that the page shows, each with the language of its block.
    files: dict[str, str] = field(default_factory=dict)
    # A regular expression for the parts of the shown output that differ between runs.
    unstable: str = ""
    # A text of the output of a command that is meant to fail.
    failure: str = "error: "

    def blocks(self) -> list[str]:
        return [find_block(self.page, selector) for selector in self.selectors]


def find_block(page: str, selector: str) -> str:
    found = [block for block in blocks(page) if selector in block]
    assert found, f"{page} has no block with {selector!r}"
    return found[0]


COUNTER = "$ counter dev"
COUNT = "$ counter call hits add by=1\n1"
BANK = """\
$ TRANSFERS=0 bank dev
$ bank call bank open cents=1000 --key alice
$ bank call bank open cents=1000 --key bob"""
LEDGER = """\
$ ledger dev
$ ledger call ledger open --key acme name=ada currency=Eur overdraft=100"""
TRANSFER = LEDGER + """
$ ledger call ledger open --key acme name=bob currency=Eur overdraft=0
$ curl localhost:4701/tenants/acme/transfers/t-1 -X PUT --json '{"from":"ada","to":"bob","cents":30}'"""
BALANCE = "$ wallets call ledger.accounts balance --key acme/ada\n100"
PUT_PAGE = "$ pages call pages put --key home text=Welcome\n1"

DEMONSTRATIONS = [
    # This one mostly waits, so it begins first and the others run beside it.
    Demonstration("docs/choosing.md", ["take_turns"], unstable=r"(?<=error: CX1).*"),
    Demonstration("README.md", ["-- dev"]),
    Demonstration("docs/backup.md", ["save prod.backup", "gzip"], before=COUNTER),
    Demonstration("docs/changes.md", ["ledger log"], before=TRANSFER, unstable=r"(?<=revision\":)\d+|\d{13}"),
    Demonstration("docs/changes.md", ["changes/summary"], before=LEDGER, unstable=r"(?<=revision\":)\d+|\{\.\.\}|q0Zt\.\.|true"),
    Demonstration("docs/choosing.md", ["--protocol epaxos"], after=COUNT),
    Demonstration("docs/choosing.md", ["--protocol multi_paxos"], after=COUNT),
    Demonstration("docs/choosing.md", ["--protocol zab"], after=COUNT),
    Demonstration("docs/choosing.md", ["cart dev", "dev cut", "availability"]),
    Demonstration("docs/command-line.md", ["counter call"], before=COUNTER),
    Demonstration("docs/configuration.md", ["config show"], files={"consensus.toml": "toml"}),
    Demonstration("docs/console.md", ["counter dev"], after="$ curl localhost:4701/console"),
    Demonstration("docs/decisions.md", ["decide color"], before=COUNTER),
    Demonstration("docs/eventual.md", ["cart delete"], before="$ cart dev"),
    Demonstration("docs/eventual.md", ["forum dev", "dev cut", "dev heal"]),
    Demonstration("docs/families.md", ["auction scan"], before="$ auction dev"),
    Demonstration("docs/families.md", ["bank scan"], before=BANK),
    Demonstration("docs/guide.md", ["ledger transfer", "workflow start", "transfers/t-2"], before="$ wallets dev"),
    Demonstration("docs/guide.md", ["wallets init", "kill %1"], after=BALANCE),
    Demonstration("docs/http.md", ["bank/batch"], before=BANK),
    Demonstration("docs/http.md", ["visit-1"], before=COUNTER),
    Demonstration("docs/membership.md", ["counter members"], before=COUNTER, unstable=r"(?<=voter).*"),
    Demonstration("docs/moments.md", ["ledger total"], before=TRANSFER),
    Demonstration("docs/moments.md", ["v1/moments"], before=BANK, unstable=r"1-\w{16}|\d{13}"),
    Demonstration("docs/monitoring.md", ["counter doctor"], before=COUNTER),
    Demonstration("docs/moving-data.md", ["--key alice", "--from-backup"], before=BANK),
    Demonstration("docs/moving-data.md", ["pages erase"], before="$ pages dev"),
    Demonstration("docs/pbft.md", ["-- dev"], after=COUNT),
    Demonstration("docs/public-routes.md", ["-- dev"]),
    Demonstration("docs/sharding.md", ["-- dev"], after=PUT_PAGE),
    Demonstration("docs/simulation-reference.md", ["-- check"], files={"history.jsonl": "json"}, failure="not linearizable"),
    Demonstration("docs/storage.md", ["-- dev"], after=PUT_PAGE + "\n$ pages status | grep 'ON DISK'"),
    Demonstration("docs/tls.md", ["tls init", "tls client"]),
    Demonstration("docs/transactions.md", ["tx run"], before=BANK),
    Demonstration("docs/workflows.md", ["-- dev", "invoices open", "commands/start"]),
    Demonstration("examples/orders/README.md", ["-- dev"], unstable=r"\b(\d{5}|[0-9a-f]{32})\b"),
]

# The blocks that start a cluster or show output, but are not run.
ONLY_PARSED = [
    # The output changes with each change of the simulator.
    ("docs/internals/counterexamples.md", "--mutant"),
    # These ask for confirmation, each in a different cluster.
    ("docs/membership.md", "counter add"),
    ("docs/membership.md", "counter remove"),
    ("docs/membership.md", "counter replace"),
    # These take long. The tests in `examples/tests` run the same subcommands.
    ("examples/orders/README.md", "--seed 7"),
    ("examples/orders/README.md", "--postgres"),
]


def starts_cluster(step: Step) -> bool:
    return re.search(r"(?<!--cluster) dev($| +[-#>&])", step.typed) is not None


def demonstrate(demonstration: Demonstration) -> None:
    directory = Path(tempfile.mkdtemp(prefix=f"{Path(demonstration.page).stem}-", dir=Path.cwd()))
    for name, language in demonstration.files.items():
        (directory / name).write_text(blocks(demonstration.page, language)[0])
    with Terminal(directory) as terminal:
        for block in filter(None, [demonstration.before, *demonstration.blocks(), demonstration.after]):
            for step in steps(block):
                follow(terminal, step, demonstration)
    # If a demonstration fails, the remaining logs are printed.
    (directory / "log").unlink(missing_ok=True)


def follow(terminal: Terminal, step: Step, demonstration: Demonstration) -> None:
    typed = step.typed
    if typed.startswith("cargo build "):
        return
    if typed.startswith("cargo run "):
        typed = shlex.join(check_cargo(shlex.split(typed, comments=True)[1:]))
    shown = re.sub(demonstration.unstable, "[...]", step.shown) if demonstration.unstable else step.shown

    if starts_cluster(step) and "&" not in typed:
        printed = start_cluster(terminal, typed)
        # A page shows at most the beginning of a server's output.
        shown = f"{shown}\n..".lstrip("\n")
    elif typed.startswith("curl "):
        printed = send_request(terminal, typed)
    else:
        code, printed = terminal.run(typed)
        is_meant_to_fail = demonstration.failure in shown
        assert (code != 0) == is_meant_to_fail, f"$ {typed}\nexited with {code}:\n{printed}"
    assert not shown or matches(shown, printed), f"$ {typed}\nprinted:\n{printed}\nbut the page shows:\n{shown}"


def send_request(terminal: Terminal, typed: str) -> str:
    """Runs curl, and returns the body. The status must be the one in the command's comment, or else a success."""

    def final_answer() -> tuple[str, str] | None:
        code, body = terminal.run(typed.replace("curl", "curl --silent --show-error --dump-header headers", 1))
        assert code == 0, f"$ {typed}\nexited with {code}:\n{body}"
        status = (terminal.directory / "headers").read_text().split()[1]
        # On a slow machine, the shop answers that the order is still under way. The customer then asks again.
        return None if status == "202" else (status, body)

    status, body = eventually(final_answer)
    comment = re.search(r"# (\d{3})\b", typed)
    is_expected = status == comment[1] if comment else status.startswith("2")
    assert is_expected, f"$ {typed}\ngot the status {status}:\n{body}"
    return body


def start_cluster(terminal: Terminal, typed: str) -> str:
    """Runs `dev`, waits until all its nodes are ready, and returns its introduction."""
    output = terminal.start(typed)
    eventually(lambda: "Ctrl-C" in output.read_text())
    introduction = output.read_text()
    urls = re.findall(r"(http://\S+) +(?:pid )?\d+ *$", introduction, re.MULTILINE)
    assert urls, introduction
    probe = "curl --fail --fail-early " + " ".join(f"{url}/readyz" for url in urls)
    terminal.run(f"until {probe}; do sleep 0.2; done")
    return introduction


class Demonstrations(Case):
    def test_they_print_what_the_pages_show(self) -> None:
        with ThreadPoolExecutor(max_workers=2) as pool:
            results = [pool.submit(demonstrate, demonstration) for demonstration in DEMONSTRATIONS]
        for demonstration, result in zip(DEMONSTRATIONS, results, strict=True):
            with self.subTest(page=demonstration.page, blocks=demonstration.selectors):
                result.result()

    def test_none_is_forgotten(self) -> None:
        listed = {(page, find_block(page, selector)) for page, selector in ONLY_PARSED}
        for demonstration in DEMONSTRATIONS:
            listed |= {(demonstration.page, block) for block in demonstration.blocks()}
        for page in pages():
            for block in blocks(page):
                if any(step.shown or starts_cluster(step) for step in steps(block)):
                    self.assertTrue((page, block) in listed, f"add this block of {page} to DEMONSTRATIONS:\n{block}")

    def test_other_output_does_not_match(self) -> None:
        shown = "first\n..\nlast [...] line"
        self.assertTrue(matches(shown, "first\nsecond\nlast  short line\n"))
        for printed in ("", "first", "first!\nlast short line", "first\nlast short line\nmore"):
            self.assertFalse(matches(shown, printed), printed)
