"""The rules of ``make dist``: one version everywhere, a complete POM, and documented commands."""

import pytest

from tests.repository import ROOT
from tools.release.errors import ReleaseError
from tools.release.instructions import SOURCES, instructions
from tools.release.maven import missing_elements
from tools.release.versions import PLACES, Version, agreed_version

FILES = sorted({name for name, _, _ in PLACES})
POM = (ROOT / "client_sdk/java/pom.xml").read_text()


@pytest.fixture
def set_version(tmp_path):
    """Copies the files that state the version into ``tmp_path``, with a new version in some."""

    def copy(new, *, except_in=""):
        old = agreed_version(ROOT)
        for name in (*FILES, "pyproject.toml", "client_sdk/go/go.mod"):
            text = (ROOT / name).read_text()
            if name != except_in:
                for notation in ("python", "semantic", "maven"):
                    text = text.replace(getattr(old, notation), new)
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)

    return copy


def test_all_packages_of_this_repository_have_the_same_version():
    assert f'\nversion = "{agreed_version(ROOT).python}"' in (ROOT / "pyproject.toml").read_text()


@pytest.mark.parametrize(
    "notations",
    [
        ("1.2.3", "1.2.3", "1.2.3"),
        ("1.2.3rc1", "1.2.3-rc.1", "1.2.3-rc.1"),
        ("1.2.3.dev0", "1.2.3-dev.0", "1.2.3-SNAPSHOT"),
    ],
)
def test_a_version_is_written_in_each_notation(notations):
    assert Version.parse(notations[0]) == Version(*notations)


@pytest.mark.parametrize("text", ["1.2", "1.2.3.post1", "v1.2.3"])
def test_a_version_without_an_equivalent_everywhere_is_rejected(text):
    with pytest.raises(ReleaseError, match="is not like"):
        Version.parse(text)


@pytest.mark.parametrize("name", FILES)
def test_a_file_that_keeps_the_old_version_is_named(set_version, tmp_path, name):
    set_version("1.99.0", except_in=name)
    with pytest.raises(ReleaseError) as raised:
        agreed_version(tmp_path)
    assert {line.split()[0] for line in str(raised.value).splitlines()[1:]} == {name}


def test_a_file_without_a_version_is_named(set_version, tmp_path):
    set_version("1.99.0")
    (tmp_path / "deploy/compose.yaml").write_text("")
    with pytest.raises(ReleaseError, match=r"compose\.yaml has no version"):
        agreed_version(tmp_path)


def test_the_go_module_needs_a_suffix_from_major_version_two_on(set_version, tmp_path):
    set_version("2.0.0")
    with pytest.raises(ReleaseError, match=r"instead of millstream\.dev/sdk/go/v2"):
        agreed_version(tmp_path)
    (tmp_path / "client_sdk/go/go.mod").write_text("module millstream.dev/sdk/go/v2\n")
    assert agreed_version(tmp_path).semantic == "2.0.0"


def test_the_pom_lacks_only_the_address_of_the_repository():
    assert missing_elements(POM, needs_urls=False) == []
    assert "scm/url" in missing_elements(POM, needs_urls=True)
    complete = POM.replace("${repository.url}", "https://git.example.com/millstream")
    assert missing_elements(complete, needs_urls=True) == []


def test_a_pom_without_a_license_is_incomplete():
    unlicensed = POM.replace("licenses>", "other>")
    assert missing_elements(unlicensed, needs_urls=False) == ["licenses/license/name"]


def test_every_block_of_the_page_on_dependencies_is_found():
    page = (ROOT / "client_sdk/README.md").read_text()
    languages = ("Python", "Go", "TypeScript", "Java")
    found = {instructions(page, language, source) for language in languages for source in SOURCES}
    assert len(found) == page.count("```sh") == 8
    with pytest.raises(ReleaseError, match="no commands for Rust"):
        instructions(page, "Rust", SOURCES[0])
