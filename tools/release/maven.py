"""Builds and checks the Maven artifacts of the Java SDK."""

import os
import re
import shutil
from pathlib import Path
from xml.etree import ElementTree
from zipfile import ZipFile

from tools.release.errors import ReleaseError
from tools.release.workspace import Workspace, run

PROGRAMS = ("mvn",)
_MAVEN = ("mvn", "--batch-mode", "--quiet")
# The suffix of each jar, and a file that it must contain.
_JARS = {
    "": "dev/millstream/Producer.class",
    "-sources": "dev/millstream/Producer.java",
    "-javadoc": "dev/millstream/Producer.html",
}
# Maven Central requires these elements in a POM.
_REQUIRED = ("name", "description", "licenses/license/name", "developers/developer/name")
_REQUIRED_URLS = ("url", "scm/url", "scm/connection", "scm/developerConnection")
_UNKNOWN_URLS = re.compile(r"\s*(<scm>.*?</scm>|<url>\$\{repository\.url\}</url>)", re.DOTALL)
_PROJECT = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId>
  <artifactId>example</artifactId>
  <version>1</version>
  <properties>
    <maven.compiler.release>25</maven.compiler.release>
  </properties>
  <dependencies>
    <dependency>
      <groupId>dev.millstream</groupId>
      <artifactId>millstream</artifactId>
      <version>{version}</version>
    </dependency>
  </dependencies>
</project>
"""
_COMPILE = "org.apache.maven.plugins:maven-compiler-plugin:3.16.0:compile"


def build(workspace: Workspace) -> None:
    """Build the three jars and the POM. The phases that sign and upload them are not run."""
    sdk, output = workspace.source / "client_sdk/java", workspace.output("maven")
    url = workspace.repository_url
    option = f"-Drepository.url={url}" if url else "-Denforcer.skip"
    run(*_MAVEN, "-P", "release", option, "-Dmaven.test.skip", "package", folder=sdk)
    stem = f"millstream-{workspace.version.maven}"
    for suffix, member in _JARS.items():
        with ZipFile(shutil.copy(sdk / f"target/{stem}{suffix}.jar", output)) as jar:
            if not any(name.endswith(member) for name in jar.namelist()):
                raise ReleaseError(f"{stem}{suffix}.jar lacks {member}")
    pom = (sdk / "target/.flattened-pom.xml").read_text()
    if not url:
        pom = _UNKNOWN_URLS.sub("", pom)
    if missing := missing_elements(pom, needs_urls=bool(url)):
        raise ReleaseError(f"the POM lacks what Maven Central requires: {', '.join(missing)}")
    (output / f"{stem}.pom").write_text(pom)


def missing_elements(pom: str, *, needs_urls: bool) -> list[str]:
    """Return the required elements that a POM lacks, or that have an unresolved property."""
    project = ElementTree.fromstring(pom)
    missing = []
    for path in (*_REQUIRED, *(_REQUIRED_URLS if needs_urls else ())):
        text = project.findtext("/".join(f"{{*}}{name}" for name in path.split("/")))
        if not text or "${" in text:
            missing.append(path)
    return missing


def check(workspace: Workspace) -> None:
    """Compile the SDK's examples in new projects that depend on the artifact."""
    for project in workspace.projects("Java"):
        repository = _repository_without_millstream(workspace.new_folder())
        options = f"{os.environ.get('MAVEN_OPTS', '')} -Dmaven.repo.local={repository}"
        project.add_dependency(MAVEN_OPTS=options)
        (project.folder / "pom.xml").write_text(_PROJECT.format(version=workspace.version.maven))
        examples = workspace.source / "client_sdk/java/examples"
        shutil.copytree(examples, project.folder / "src/main/java")
        run(*_MAVEN, _COMPILE, folder=project.folder, variables={"MAVEN_OPTS": options})
        if not (project.folder / "target/classes/SendLines.class").is_file():
            raise ReleaseError("Maven did not compile the examples")


def _repository_without_millstream(folder: Path) -> Path:
    """Fill a local repository with links to the user's downloads. The check then cannot find an
    earlier build of the SDK, and does not install this one for the user."""
    for group in (Path.home() / ".m2/repository").glob("*/"):
        if group.name != "dev":
            (folder / group.name).symlink_to(group)
    return folder
