"""Checks cargo commands against the manifests of the workspace, without building anything."""

import argparse
import functools
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from cluster import EXAMPLES
from manual import ROOT, files

# The arguments of our programs that need a feature. The programs under test have all features, so they cannot tell.
NEEDED_FOR = {
    "disk": r"storage[ =]disk",
    "epaxos": r"(protocol|--mutants?)[ =]\S*epaxos",
    "mutants": r"--mutant",
    "postgres": r"--postgres|--mode[ =]\S*postgres",
    "zab": r"(protocol|--mutants?)[ =]\S*zab",
}
DIRECTORIES = {"bin": "src/bin", "example": "examples", "test": "tests"}


@dataclass(frozen=True)
class Target:
    package: str
    kind: str
    name: str
    source: Path
    required_features: tuple[str, ...] = ()


@functools.cache
def manifest(package: str) -> dict:
    return tomllib.loads((ROOT / package / "Cargo.toml").read_text())


def targets_of(package: str, kind: str) -> list[Target]:
    """Returns the targets that cargo finds by their paths, and those that the manifest declares."""
    found = {}
    if manifest(package)["package"].get(f"auto{kind}s", True):
        for path in (ROOT / package / DIRECTORIES[kind]).glob("*"):
            source = path if path.suffix == ".rs" else path / "main.rs"
            if source.exists():
                found[path.stem] = Target(package, kind, path.stem, source)
    for declared in manifest(package).get(kind, []):
        name = declared["name"]
        source = ROOT / package / declared["path"] if "path" in declared else found[name].source
        found[name] = Target(package, kind, name, source, tuple(declared.get("required-features", ())))
    return list(found.values())


PACKAGES = manifest(".")["workspace"]["members"]
TARGETS = [target for package in PACKAGES for kind in DIRECTORIES for target in targets_of(package, kind)]
PROGRAMS = {target.name: target for target in TARGETS if target.kind != "test"}


def built(program: str) -> Path:
    return EXAMPLES / program if PROGRAMS[program].kind == "example" else EXAMPLES.parent / program


@functools.cache
def code_of(package: str) -> str:
    return "".join(path.read_text() for path in files(".rs", ROOT / package))


def check_cargo(arguments: list[str]) -> list[str] | None:
    """Checks the arguments of cargo. For `cargo run`, returns the name of the program and its arguments."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parse_options(arguments[:end])
    passed_on = arguments[end + 1 :]
    packages = options.package or PACKAGES
    assert set(packages) <= set(PACKAGES), f"there is no package {packages}"

    features = set()
    for written in ",".join(options.features).replace(",", " ").split():
        owner, _, feature = written.rpartition("/")
        owners = [owner] if owner else packages
        assert any(feature in manifest(name).get("features", {}) for name in owners), f"there is no feature {written}"
        features.add(feature)

    selected = [find_target(packages, kind, name) for kind in DIRECTORIES for name in getattr(options, kind)]
    needed = {feature for target in selected for feature in target.required_features}
    needed |= {feature for feature, pattern in NEEDED_FOR.items() if re.search(pattern, " ".join(passed_on))}
    assert needed <= features, f"the command needs the features {needed - features}"

    match options.words:
        case ["run"]:
            assert len(selected) == 1, "name one program with --bin or --example"
            return [selected[0].name, *passed_on]
        case ["test", *filters] | ["nextest", "run", *filters]:
            for name in re.findall(r"\w+", " ".join(filters)):
                definition = re.compile(rf"(fn|mod) \w*{name}")
                assert any(definition.search(code_of(package)) for package in packages), f"there is no test {name}"
        case words:
            assert words == ["build"], f"unknown command of cargo: {words}"
    return None


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False, exit_on_error=False)
    parser.add_argument("words", nargs="*")
    parser.add_argument("-p", "--package", action="append")
    parser.add_argument("--profile", choices=manifest(".")["profile"])
    for option in ("--features", "--bin", "--example", "--test"):
        parser.add_argument(option, action="append", default=[])
    for switch in ("--release", "--workspace", "--lib", "--doc"):
        parser.add_argument(switch, action="store_true")
    options, unknown = parser.parse_known_intermixed_args(arguments)
    assert not unknown, f"unknown options of cargo: {unknown}"
    return options


def find_target(packages: list[str], kind: str, name: str) -> Target:
    for target in TARGETS:
        if target.package in packages and target.kind == kind and target.name == name:
            return target
    raise AssertionError(f"there is no {kind} {name} in {packages}")
