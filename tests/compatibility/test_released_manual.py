"""Only an upgrade step exempts an example of the last release, and only in the section it names.

The tests that take the fixture ``manual``, and test_manual.py, run the release's real examples.
"""

import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from tests.cluster.manual import Manual, Terminal, current_manual, examples_of
from tests.compatibility.released_manual import (
    ARCHIVE,
    ChangedExample,
    after_upgrade,
    changed_examples,
    named_in_changelog,
    pages_as_released,
    wrong_links,
)
from tests.releases import LAST_RELEASE

WORKS = "from millstream import Producer"
BROKEN = "from millstream import RemovedName"
STEP = "- Import `Producer` ([changed example](guide#your-own-loop))."


def guide(loop: str, detail: str = WORKS, heading: str = "Your own `loop`") -> Manual:
    """Return a page whose last example needs the file that the section before it writes."""
    programs = {
        "# Guide": "# A comment is no heading.\nprint(1)",
        f"## {heading}": f"{loop}\nopen('written', 'w').close()",
        "### A detail": f"{detail}\nopen('written').close()",
    }
    text = "".join(f"{title}\n\n```python\n{code}\n```\n\n" for title, code in programs.items())
    return {"guide": text}


def changelog(upgrading: str = "", other: str = "", released: str = "") -> str:
    return (
        f"# Changelog\n\n## [Unreleased]\n\n### Upgrading\n\n{upgrading}\n\n"
        f"### Fixed\n\n{other}\n\n## [0.1.0] - 2026-11-24\n\n### Upgrading\n\n{released}\n"
    )


def run(released: Manual, current: Manual, steps: str, folder: Path) -> None:
    manual = after_upgrade(released, current, changed_examples(changelog(steps)))
    with closing(Terminal(folder, {})) as terminal:
        for example in examples_of(manual, "guide"):
            terminal.check(example)


def test_the_saved_pages_are_those_of_the_last_release() -> None:
    with tarfile.open(ARCHIVE) as packed:
        assert packed.pax_headers["comment"].startswith(LAST_RELEASE)


def test_every_changed_example_in_the_changelog_names_a_released_example() -> None:
    assert list(wrong_links(pages_as_released(), current_manual(), named_in_changelog())) == []


def test_without_upgrade_steps_the_released_pages_are_unchanged() -> None:
    assert after_upgrade(pages_as_released(), current_manual(), []) == pages_as_released()


def test_a_broken_example_fails_although_todays_page_was_corrected(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="RemovedName"):
        run(guide(BROKEN), guide(WORKS), "", tmp_path)


def test_an_upgrade_step_replaces_its_section_for_the_later_examples(tmp_path: Path) -> None:
    run(guide(BROKEN), guide(WORKS, detail=BROKEN), STEP, tmp_path)
    assert (tmp_path / "written").exists()


def test_an_upgrade_step_exempts_no_later_example_of_its_page(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="RemovedName"):
        run(guide(WORKS, detail=BROKEN), guide(WORKS), STEP, tmp_path)


def test_the_title_of_a_link_names_a_section_that_was_renamed(tmp_path: Path) -> None:
    step = '[Changed\n  example](guide#batches "was guide#your-own-loop")'
    run(guide(BROKEN), guide(WORKS, heading="Batches"), step, tmp_path)
    assert (tmp_path / "written").exists()


def test_only_marked_links_in_the_unreleased_upgrade_steps_count() -> None:
    name = "guide#your-own-loop"
    assert changed_examples(changelog(STEP)) == [ChangedExample(name, name)]
    assert changed_examples(changelog(f"See [the loop]({name}).", STEP, STEP)) == []


@pytest.mark.parametrize("name", ["guide", "guide#", "guide#missing", "missing#guide"])
def test_a_link_to_a_whole_page_or_to_no_section_is_reported_and_exempts_nothing(name: str) -> None:
    released, current, changes = guide(BROKEN), guide(WORKS), [ChangedExample(name, name)]
    assert len(list(wrong_links(released, current, changes))) == 2
    assert after_upgrade(released, current, changes) == released
