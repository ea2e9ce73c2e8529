"""A shell with a network and processes of its own, so that several can use the default ports at once."""

import itertools
import os
import subprocess
from pathlib import Path
from typing import Self

from cluster import EXAMPLES, eventually


class Terminal:
    """Variables and background jobs last from one command to the next. All processes end with the terminal."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.numbers = itertools.count()
        environment = {"PATH": f"{EXAMPLES}:{EXAMPLES.parent}:{os.environ['PATH']}", "TMPDIR": str(directory)}
        command = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash"]
        self.shell = subprocess.Popen(command, cwd=directory, env=environment, stdin=subprocess.PIPE, text=True)

    def __enter__(self) -> Self:
        assert self.run("ip link set lo up") == (0, "")
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self.shell.communicate(timeout=10)
        finally:
            self.shell.kill()

    def run(self, typed: str) -> tuple[int, str]:
        """Returns the exit code and the output of a command."""
        output = self.new_file()
        code = self.new_file()
        self.type(f"{{ {typed}\n}} < /dev/null > {output} 2>&1; echo $? > {code}")
        try:
            return int(eventually(code.read_text, seconds=90)), output.read_text()
        except AssertionError:
            self.shell.kill()
            raise AssertionError(f"$ {typed}\ndid not end:\n{output.read_text()[-1000:]}") from None

    def start(self, typed: str) -> Path:
        """Starts a server, as if in another window. Returns the file with its standard output."""
        output = self.new_file()
        self.type(f"{{ {typed}\n}} < /dev/null > {output} 2>> log &")
        return output

    def type(self, line: str) -> None:
        print(line, file=self.shell.stdin, flush=True)

    def new_file(self) -> Path:
        path = self.directory / f"terminal-{next(self.numbers)}"
        path.touch()
        return path
