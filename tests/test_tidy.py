"""House rules that are cheap to check and easy to forget. `make check` runs them."""

import os
import re
import subprocess
import tomllib
from collections.abc import Mapping, Set
from pathlib import Path

import grimp

from tests.cluster.manual import sections

ROOT = Path(__file__).resolve().parent.parent
TOP_LEVEL = {
    "protos",
    "services",
    "metadata_raft",
    "client_sdk",
    "deploy",
    "tests",
    "docs",
    "tools",
}
TOP_LEVEL_FILES = {
    "pyproject.toml",
    "Makefile",
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "LICENSE",
    "buf.yaml",
    "conftest.py",
}
BLOB_BYTES_MAX = 512 * 1024
BINARY_OR_GENERATED = {
    ".bin",
    ".binpb",
    ".db",
    ".msgpack",
    ".segment",
    ".outline",
    ".parquet",
    ".search",
    ".png",
    ".json",
    ".gz",
    ".tgz",
    ".txz",
}
FORBIDDEN_NAMES = {"utils", "util", "common", "manager", "helpers", "misc"}
IMPORT_ROOTS = (
    "millstream",
    "millstream_metadata",
    "millstream_protocol",
    "millstream_raft",
    "millstream_server",
    "tools",
)
# The top of a tool holds both its entry point and the modules that its packages share.
ROOTS_WITH_PACKAGE_CIRCLES = {"tools"}
CODE_BLOCK = re.compile(r"^ *```.*?^ *```$", re.DOTALL | re.MULTILINE)
LINK = re.compile(r'\]\(([^():\s]+)(?:\s+"[^"]*")?\)')
# A path with a wildcard or a placeholder is no name.
PAGE_NAME = re.compile(r"(?<![\w/.:*}-])[\w/.-]*\w\.md\b(?:#[\w-]+)?")


def tracked() -> list[Path]:
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    return [Path(name) for name in listed.split("\0") if name and (ROOT / name).is_file()]


FILES = tracked()
MAKE_TARGETS = set(re.findall(r"^([a-z/-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
GENERATED = re.compile(r"(^|/)v1/[^/]+$|_pb2")
PYTHON = [path for path in FILES if path.suffix == ".py" and not GENERATED.search(str(path))]


def lines(path: Path) -> list[str]:
    return (ROOT / path).read_text(encoding="utf-8").splitlines()


def test_top_level_is_the_documented_one() -> None:
    folders = {path.parts[0] for path in FILES if len(path.parts) > 1}
    assert folders - {".ci"} <= TOP_LEVEL
    files = {path.name for path in FILES if len(path.parts) == 1 and not path.name.startswith(".")}
    assert files == TOP_LEVEL_FILES


def test_nothing_is_named_after_nothing() -> None:
    for path in FILES:
        for part in (*path.parts[:-1], path.stem):
            assert part.strip("_") not in FORBIDDEN_NAMES, path


def test_no_file_holds_a_path_of_one_machine_or_unfinished_work() -> None:
    machine = re.compile(r"(^|[^A-Za-z0-9_.])/(" + "work|root|farm|home/[a-z]+" + r")/")
    unfinished = re.compile(r"\b(" + "TO" + "DO|FIX" + "ME|X" + "XX)\\b")
    for path in FILES:
        if path.suffix in BINARY_OR_GENERATED or path.name == "LICENSE":
            continue
        for number, line in enumerate(lines(path), 1):
            assert not machine.search(line), f"{path}:{number}: {line.strip()}"
            assert not unfinished.search(line), f"{path}:{number}: {line.strip()}"


def anchors(page: Path) -> set[str]:
    """The headings of a page as links name them."""
    return {anchor for anchor, _, _ in sections(page.read_text(encoding="utf-8"))}


def dead_references(path: Path, text: str) -> list[str]:
    """The links and page names in a file's text that lead to no file or no heading.

    A link in a page is relative to that page. Any other name may also be relative to the root,
    and a link in a generator is relative to the reference that it writes.
    """

    def exists(reference: str, *folders: Path | str) -> bool:
        name, _, anchor = reference.partition("#")
        targets = (ROOT / folder / (name or path.name) for folder in folders)
        return any(file.exists() and (not anchor or anchor in anchors(file)) for file in targets)

    dead = []
    folders = [path.parent, Path()]
    if path.suffix == ".md":
        links = LINK.findall(CODE_BLOCK.sub("", text))
        dead = [link for link in links if not exists(link, path.parent)]
        text = LINK.sub("", text)
    elif path.is_relative_to("tools/generators"):
        folders.append(Path("docs/reference"))
    return dead + [name for name in PAGE_NAME.findall(text) if not exists(name, *folders)]


def test_dead_references_are_found() -> None:
    page = Path("README.md")
    links = ["missing.png", "#missing", f"{page}#missing", f"docs/missing/{page}"]
    text = " ".join(f"[text]({link})" for link in ["#millstream", "docs", *links])
    assert dead_references(page, text) == links
    assert dead_references(Path("Makefile"), f"See {page}#millstream. {text}") == links[2:]


def test_every_page_and_heading_that_a_file_names_exists() -> None:
    dead = [
        f"{path}: {reference}"
        for path in FILES
        if path.suffix not in BINARY_OR_GENERATED - {".json"}  # Dashboards are JSON.
        for reference in dead_references(path, "\n".join(lines(path)))
    ]
    assert not dead, "\n".join(dead)


def test_the_index_of_the_manual_lists_every_page() -> None:
    index = Path("docs/README.md")
    listed = {index.parent / link for link in LINK.findall("\n".join(lines(index)))}
    pages = {path for path in FILES if path.is_relative_to("docs") and path.suffix == ".md"}
    assert pages - listed == {index}


def test_no_big_or_generated_rubbish_is_tracked() -> None:
    for path in FILES:
        assert (ROOT / path).stat().st_size <= BLOB_BYTES_MAX, path
        assert "__pycache__" not in path.parts, path
        assert path.suffix not in {".pyc", ".log", ".egg-info"}, path


def test_every_module_says_its_duty() -> None:
    import ast

    for path in PYTHON:
        source = (ROOT / path).read_text(encoding="utf-8")
        if source.strip():
            assert ast.get_docstring(ast.parse(source)), f"{path} has no docstring"


def test_changelog_names_the_current_version() -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    text = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    assert re.search(rf"^## \[(Unreleased|{re.escape(version)})\]", text, re.MULTILINE)


def make(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run make without the variables of the make that runs the tests."""
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(
        ["make", *arguments], cwd=ROOT, env=environment, capture_output=True, text=True
    )


def test_make_help_fits_on_one_screen() -> None:
    rows = make("help").stdout.splitlines()
    assert len(rows) < 24
    assert max(map(len, rows)) <= 100


def test_every_make_target_is_listed_with_a_description() -> None:
    for target in MAKE_TARGETS - {"help"}:
        group, _, name = target.rpartition("/")
        listed = make(group, "NAME=list") if group else make("help")
        assert re.search(rf"^  {name} +[A-Z]", listed.stdout, re.MULTILINE), target


def test_make_lists_the_names_and_fails_if_the_name_is_missing_or_unknown() -> None:
    for done in (make("bench"), make("bench", "NAME=unknown")):
        assert done.returncode != 0
        assert re.search(r"search .*\n +CORPUS .*MEGABYTES", done.stdout)


def test_make_targets_that_are_named_exist() -> None:
    named = re.compile(
        r"(?:`|run '|^|^\$ |nice -n \d )make ([a-z][a-z-]*)(?: NAME=(?!list)([a-z-]+))?"
    )
    for path in FILES:
        if path.suffix in BINARY_OR_GENERATED or path.name == "CHANGELOG.md":
            continue
        for number, line in enumerate(lines(path), 1):
            for target, name in named.findall(line):
                assert f"{target}/{name}".rstrip("/") in MAKE_TARGETS, f"{path}:{number}: {line}"


def circles(imports: Mapping[str, Set[str]]) -> set[frozenset[str]]:
    """The groups in which each name imports all others, directly or through others."""
    reached: dict[str, set[str]] = {}
    for name in imports:
        seen: set[str] = set()
        left = [name]
        while left:
            new = imports[left.pop()] - seen
            seen |= new
            left += new
        reached[name] = seen
    return {
        frozenset(other for other in reached[name] if name in reached[other])
        for name in imports
        if name in reached[name]
    }


def test_circles_are_found() -> None:
    imports = {"a": {"b"}, "b": {"c"}, "c": {"b", "d"}, "d": set(), "e": {"a", "f"}, "f": {"e"}}
    assert circles(imports) == {frozenset("bc"), frozenset("ef")}


def test_the_check_for_circles_covers_every_package_of_the_wheel() -> None:
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    packaged = {Path(folder).name for folder in build["targets"]["wheel"]["packages"]}
    assert packaged <= set(IMPORT_ROOTS)


def test_no_modules_and_no_packages_import_one_another_in_a_circle() -> None:
    """Imports inside functions and for type checkers alone count too: a reader follows them."""
    graph = grimp.build_graph(*IMPORT_ROOTS, cache_dir=None, exclude_type_checking_imports=False)
    modules = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
    # A package is its ``__init__`` and the modules beside it, without the packages in it.
    package_of = {
        name: name if graph.find_children(name) else name.rpartition(".")[0] for name in modules
    }
    packages: dict[str, set[str]] = {package: set() for package in package_of.values()}
    for name, imported in modules.items():
        packages[package_of[name]] |= {package_of[other] for other in imported}
    for package, imported in packages.items():
        imported.discard(package)
        if package.partition(".")[0] in ROOTS_WITH_PACKAGE_CIRCLES:
            imported.clear()
    assert circles(modules) == set()
    assert circles(packages) == set()
