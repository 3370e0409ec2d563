"""Switches off each condition of the rules, the facts, the gate and the pod controller, and lists those that no test notices.

A survivor is a finding to read, and does not fail the run. Its condition may be redundant, may only save time, or may
be guarded by a simulator scenario, which this script does not run. Add a test only for a behaviour that a user relies
on and that nothing else guards.

An operand of && becomes true, an operand of || false, and a lone `if` condition or match guard false. The condition's
side effects remain. A copy of the code is compiled once with all mutants, and an environment variable selects one.
Each mutant faces only the fast tests in which it would change a value: unit tests first, then the cheapest.
"""

import argparse
import json
import os
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

CRATES = Path("crates/detection")
# The mutated files of each crate, and the test targets that face their mutants, the cheapest first.
MUTATED = {
    "judge": ("rules.rs", "rules/**/*.rs", "facts.rs", "facts/**/*.rs", "judge/gate.rs", "judge/pod_*.rs", "judge/second_step.rs"),
    "kube-logic": ("pods.rs", "pods/**/*.rs"),
}
TESTS = {"judge": ("--lib", "--test=judge"), "kube-logic": ("--lib",)}
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
COPY = TARGET / "mutants"
PARSER = Parser(Language(tree_sitter_rust.language()))


@dataclass(frozen=True)
class Mutant:
    number: int
    path: Path
    condition: Node
    off: str

    def __str__(self) -> str:
        line = self.path.read_bytes().count(b"\n", 0, self.condition.start_byte) + 1
        condition = " ".join(text(self.condition).split())
        return f"{self.path}:{line}: `{condition}` as {self.off}"


@dataclass(frozen=True)
class Test:
    program: str
    name: str

    def run(self, mutant: Mutant | None) -> subprocess.CompletedProcess[str]:
        env = os.environ | {
            "SWIMLET_MUTANT": str(mutant.number) if mutant else "",
            "PROPTEST_RNG_SEED": "1",
            "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1",
            "RUST_BACKTRACE": "0",
        }
        command = [self.program, "--exact", self.name, "--nocapture"]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=300, check=False)


def text(node: Node | None) -> str:
    return node.text.decode() if node and node.text else ""


def operator(node: Node) -> str | None:
    symbol = "&&" if node.type == "let_chain" else text(node.child_by_field_name("operator"))
    return symbol if symbol in ("&&", "||") else None


def conditions(node: Node) -> Iterator[tuple[Node, str]]:
    """Yields each condition, and the value that switches it off."""
    if node.type == "mod_item" and text(node.child_by_field_name("name")) == "tests":
        return
    if symbol := operator(node):
        for operand in node.named_children:
            # A `let` cannot become true, because it binds names.
            if operator(operand) != symbol and operand.type != "let_condition" and not operand.is_extra:
                yield operand, "true" if symbol == "&&" else "false"
    elif node.type in ("if_expression", "match_pattern"):
        if (condition := node.child_by_field_name("condition")) and not operator(condition):
            yield condition, "false"
    elif text(node.child_by_field_name("macro")) == "matches":
        # A macro's arguments are only tokens, so parse the guard as an `if` at the same offset.
        for token in node.children[-1].children:
            if text(token) == "if":
                guard = text(node).encode()[token.start_byte - node.start_byte : -1]
                yield from conditions(PARSER.parse(b" " * token.start_byte + guard + b" {}").root_node)
    for child in node.children:
        yield from conditions(child)


def find_mutants() -> list[Mutant]:
    mutants: list[Mutant] = []
    found = {(crate, it): sorted((CRATES / crate / "src").glob(it)) for crate in MUTATED for it in MUTATED[crate]}
    if missing := [f"{crate} has no {pattern}" for (crate, pattern), paths in found.items() if not paths]:
        sys.exit(f"{', '.join(missing)}; update MUTATED")
    for path in (path for paths in found.values() for path in paths):
        if path.name == "tests.rs":
            continue
        root = PARSER.parse(path.read_bytes()).root_node
        if root.has_error:
            sys.exit(f"cannot parse {path}; if it compiles, update tests/mutants/requirements.txt")
        for condition, off in conditions(root):
            mutants.append(Mutant(len(mutants), path, condition, off))
    return mutants


def instrument(path: Path, mutants: list[Mutant]) -> bytes:
    insertions = []
    for mutant in mutants:
        call, node = f"crate::mutant::condition({mutant.number}, {mutant.off}, ", mutant.condition
        if node.type == "let_condition":
            insertions.append((node.end_byte, f" && {call}true)"))
        else:
            insertions += [(node.start_byte, call), (node.end_byte, ")")]
    source = path.read_bytes()
    # From the end, so that offsets stay valid. At one offset, the outer condition was found first.
    for offset, insertion in sorted(insertions, key=lambda pair: pair[0])[::-1]:
        source = source[:offset] + insertion.encode() + source[offset:]
    # Mutants are selected at run time. Constants call only the functions of percent.rs.
    return source if path.name == "percent.rs" else source.replace(b"const fn ", b"fn ")


def write_copy(mutants: list[Mutant]) -> None:
    shutil.rmtree(COPY, ignore_errors=True)
    files = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    for path in filter(Path.is_file, map(Path, files.split("\0"))):
        (COPY / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(path, COPY / path)
    for crate in MUTATED:
        source = CRATES / crate / "src"
        for path in source.rglob("*.rs"):
            (COPY / path).write_bytes(instrument(path, [mutant for mutant in mutants if mutant.path == path]))
        shutil.copy(Path(__file__).with_name("mutant.rs"), COPY / source)
        root, manifest = COPY / source / "lib.rs", COPY / source.with_name("Cargo.toml")
        root.write_text(f"#![allow(warnings)]\n{root.read_text()}mod mutant;\n")
        # With its own version, the copy shares the built dependencies and never replaces the real crate.
        manifest.write_text(manifest.read_text().replace("\nversion.workspace = true", '\nversion = "0.0.0"'))


def build(crate: str, target: str) -> str:
    """Compiles one test target of the copy, and returns its program."""
    profile = "--config=profile.dev.package.swimlet-judge"
    command = ["cargo", "test", "--quiet", "--no-run", f"--package=swimlet-{crate}", target]
    command += [f"--target-dir={TARGET}", "--message-format=json-render-diagnostics"]
    command += [f"{profile}.opt-level=0", f"{profile}.incremental=true", f"{profile}.codegen-units=64"]
    messages = map(json.loads, subprocess.check_output(command, cwd=COPY, text=True).splitlines())
    return next(str(message["executable"]) for message in messages if message.get("executable"))


def baseline(program: str) -> list[tuple[Test, set[int]]]:
    """Returns the program's fast tests, cheapest first, each with the mutants that could change it."""
    names = re.findall(r"(\S+): test", subprocess.check_output([program, "--list"], text=True))
    results = {test: test.run(None) for test in (Test(program, name) for name in names)}
    if failed := [test.name for test, result in results.items() if result.returncode]:
        sys.exit(f"fix the tests that fail without a mutant: {', '.join(failed)}")
    logs = {test: result.stderr for test, result in results.items() if "mutants: slow" not in result.stderr}
    print(f"{Path(program).name}: {len(logs)} of {len(names)} tests are fast", flush=True)
    tests = sorted(logs, key=lambda test: logs[test].count("mutants: cost"))
    return [(test, set(map(int, re.findall(r"mutants: reaches (\d+)", logs[test])))) for test in tests]


def missed_by(crate: str, target: str, mutants: list[Mutant]) -> list[Mutant]:
    tests = baseline(build(crate, target)) if mutants else []
    return [
        mutant
        for mutant in mutants
        if not any(test.run(mutant).returncode for test, reached in tests if mutant.number in reached)
    ]


def main() -> None:
    parser = argparse.ArgumentParser(prog="just mutants", description=__doc__)
    parser.add_argument("--sample", type=int, metavar="N", help="try N random mutants instead of all")
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="the seed of the sample (default: 0)")
    parser.add_argument("--only", default="", metavar="REGEX", help="try the mutants whose path or text matches")
    options = parser.parse_args()
    mutants = find_mutants()
    chosen = [mutant for mutant in mutants if re.search(options.only, str(mutant))]
    if not chosen:
        parser.error(f"no mutant matches {options.only}")
    if options.sample is not None:
        if not 1 <= options.sample <= len(chosen):
            parser.error(f"--sample must be between 1 and {len(chosen)}")
        chosen = random.Random(options.seed).sample(chosen, options.sample)
    write_copy(mutants)
    survivors: list[Mutant] = []
    for crate, targets in TESTS.items():
        left = [mutant for mutant in chosen if mutant.path.is_relative_to(CRATES / crate)]
        for target in targets:
            left = missed_by(crate, target, left)
        survivors += left
    for mutant in survivors:
        print(f"  missed {mutant}")
    print(f"{len(chosen)} mutants: {len(chosen) - len(survivors)} caught, {len(survivors)} survived")


if __name__ == "__main__":
    try:
        main()
    except subprocess.SubprocessError as error:
        sys.exit(str(error))
