"""Reads the commands in the `console` blocks of the Markdown files."""

import functools
import os
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster import OPS
from markdown_it import MarkdownIt
from markdown_it.token import Token

ROOT = OPS.parent
PROMPTS = ("$ ", "# ")
# The shell's words that may stand before a command, or alone.
KEYWORDS = {"!", "{", "}", "do", "done", "else", "fi", "if", "then", "until", "while"}


@dataclass(frozen=True)
class Step:
    """What the reader types at one prompt, and the output that the page shows for it."""

    typed: str
    shown: str


@dataclass(frozen=True)
class Command:
    """One call of a program, with the variables that are set for it."""

    variables: dict[str, str]
    program: str
    arguments: list[str]


def files(suffix: str, under: Path = ROOT) -> Iterator[Path]:
    for directory, subdirectories, names in os.walk(under):
        subdirectories[:] = sorted(set(subdirectories) - {".git", "node_modules", "target"})
        yield from (Path(directory, name) for name in sorted(names) if name.endswith(suffix))


def pages() -> list[str]:
    return [str(path.relative_to(ROOT)) for path in files(".md") if not path.is_symlink()]


def blocks(link: str, language: str = "console") -> list[str]:
    """Returns the code blocks of `PAGE` or `PAGE#ANCHOR` whose language matches a regular expression."""
    page, _, anchor = link.partition("#")
    tokens = section(tokens_of(page), anchor) if anchor else tokens_of(page)
    code = [token for token in tokens if token.type in ("fence", "code_block")]
    return [block.content for block in code if re.fullmatch(language, block.info.strip())]


@functools.cache
def tokens_of(page: str) -> list[Token]:
    return MarkdownIt().disable("inline").parse((ROOT / page).read_text())


def section(tokens: list[Token], anchor: str) -> list[Token]:
    """Returns the tokens from a heading up to the next heading of the same or a higher level."""
    headings = [index for index, token in enumerate(tokens) if token.type == "heading_open"]
    (start,) = (index for index in headings if tokens[index + 1].content.lower().replace(" ", "-") == anchor)
    ends = (index for index in headings if index > start and tokens[index].tag <= tokens[start].tag)
    return tokens[start : next(ends, None)]


def steps(block: str) -> Iterator[Step]:
    lines = block.splitlines()
    assert lines[0].startswith(PROMPTS), f"the block does not begin with a prompt: {lines[0]}"
    while lines:
        typed = lines.pop(0)[2:]
        while is_unfinished(typed):
            assert lines, f"the command does not end: {typed}"
            typed += "\n" + lines.pop(0)
        shown = []
        while lines and not lines[0].startswith(PROMPTS):
            shown.append(lines.pop(0))
        yield Step(typed.replace("\\\n", ""), "\n".join(shown).rstrip())


def is_unfinished(typed: str) -> bool:
    """Returns whether a shell would ask for another line: after a backslash or an operator, or inside quotes."""
    try:
        return shlex.split(typed, comments=True)[-1:] in (["|"], ["&&"], ["||"])
    except ValueError:
        return True


def commands(typed: str) -> Iterator[Command]:
    """Returns all commands of a line, also those in pipes, loops, functions and substitutions."""
    for words in split_at_operators(typed):
        while words and words[0] in KEYWORDS:
            words.pop(0)
        variables = {}
        while words and re.match(r"\w+=", words[0]):
            name, value = words.pop(0).split("=", 1)
            variables[name] = value
        if words and words[0] != "for":
            yield Command(variables, words[0], words[1:])


def split_at_operators(typed: str) -> Iterator[list[str]]:
    """Returns the words between the shell's operators, without redirections."""
    lexer = shlex.shlex(typed.replace(" 2>", " >"), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words: list[str] = []
    for word in lexer:
        assert "$(" not in word and "`" not in word, f"cannot find the command in {word}; assign it to a variable"
        if word in ("<", ">", ">>", ">&"):
            next(lexer)
        elif re.fullmatch(r"[();|&]+", word):
            yield words
            words = []
        else:
            words.append(word)
    yield words


def matches(shown: str, printed: str) -> bool:
    """Compares output. A line `..` stands for any lines, and `[...]` for any part of a line."""
    pattern = ""
    for line in shown.splitlines():
        if line == "..":
            pattern += r"(.*\n)*"
        else:
            pattern += ".*".join(map(re.escape, squeezed(line).split("[...]"))) + "\n"
    lines = printed.rstrip().splitlines()
    return re.fullmatch(pattern, "".join(squeezed(line) + "\n" for line in lines)) is not None


def squeezed(line: str) -> str:
    """Removes the padding of columns, which depends on values that a page may leave out."""
    return " ".join(line.split())
