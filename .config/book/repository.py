"""A preprocessor for mdBook that brings the files outside of `docs` into the site.

The pages are written for the repository, so they link to files such as `../examples/bank.rs`.
Each linked file or folder gets a page under `source`, and pages such as `../README.md` move to
`project`. The build fails if a link leads nowhere, or if SUMMARY.md lacks a page.
"""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# Code comes first, so that nothing within it counts as a link. URLs have a colon, and do not match.
CODE_OR_LINK = re.compile(r"(`+).*?\1|(?<=\]\()(?P<path>[^\s():#]+)(?=[#)])", re.DOTALL)
LANGUAGES = {".conf": "nginx", ".js": "js", ".json": "json", ".rs": "rust", ".service": "ini", ".toml": "toml", ".yml": "yaml"}


class Site:
    def __init__(self, docs: Path) -> None:
        self.docs = docs
        self.root = docs.parent
        self.sources: set[Path] = set()
        self.mistakes: list[str] = []
        self.pages = {*self.root.glob("*.md"), *docs.rglob("*.md")} - {docs / "SUMMARY.md"}

    def place(self, file: Path) -> str:
        """Returns the path in the site for a path in the repository."""
        if file.is_relative_to(self.docs):
            return str(file.relative_to(self.docs))
        if file in self.pages:
            return f"project/{file.name}"
        return f"source/{file.relative_to(self.root)}.md"

    def add_pages(self, items: list[Json]) -> None:
        unlisted = set(self.pages)
        for chapter in chapters(items):
            page = (self.docs / chapter["path"]).resolve()
            unlisted.discard(page)
            chapter["path"] = self.place(page)
            chapter["content"] = self.with_links_moved(page, chapter["content"])
        self.mistakes += [f"docs/SUMMARY.md lacks {page.relative_to(self.root)}" for page in sorted(unlisted)]

    def with_links_moved(self, page: Path, text: str) -> str:
        return CODE_OR_LINK.sub(lambda match: self.link(page, match["path"]) if match["path"] else match[0], text)

    def link(self, page: Path, path: str) -> str:
        file = (page.parent / path).resolve()
        if not file.exists() or not file.is_relative_to(self.root):
            self.mistakes.append(f"{page.relative_to(self.root)} links to {path}, which the repository lacks")
            return path
        if self.place(file).startswith("source/"):
            self.sources.add(file)
        return os.path.relpath(self.place(file), Path(self.place(page)).parent)

    def source_chapter(self) -> Json:
        text = "# Source files\n\nThe manual links to these files and folders of the repository.\n\n"
        children = []
        for source in sorted(self.sources):
            name = str(source.relative_to(self.root))
            text += f"* [`{name}`]({name}.md)\n"
            content = folder_listing(source) if source.is_dir() else listing(source)
            children.append(new_chapter(name, self.place(source), f"# `{name}`\n\n{content}", []))
        return new_chapter("Source files", "source/index.md", text, children)


def chapters(items: list[Json]) -> Iterator[Json]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def new_chapter(name: str, path: str, content: str, children: list[Json]) -> Json:
    # The sidebar shows no numbers, but takes the depth of a chapter from the length of its number.
    number = [0] if children else [0, 0]
    fields = {"name": name, "path": path, "source_path": path, "content": content, "number": number}
    return {"Chapter": {**fields, "sub_items": children, "parent_names": []}}


def folder_listing(folder: Path) -> str:
    names = subprocess.check_output(["git", "ls-files", "--", ".", ":!*.lock"], cwd=folder, text=True).splitlines()
    return "\n".join(f"## `{name}`\n\n{listing(folder / name)}" for name in names)


def listing(file: Path) -> str:
    fence = "`" * 8
    return f"{fence}{LANGUAGES.get(file.suffix, 'text')}\n{file.read_text().rstrip()}\n{fence}\n"


def main() -> None:
    context, book = json.load(sys.stdin)
    site = Site(Path(context["root"], context["config"]["book"]["src"]).resolve())
    site.add_pages(book["items"])
    if site.mistakes:
        sys.exit("\n".join(site.mistakes))
    book["items"].append(site.source_chapter())
    json.dump(book, sys.stdout)


# mdBook first asks whether its renderer is supported, and takes the exit code 0 for a yes.
if sys.argv[1:2] != ["supports"]:
    main()
