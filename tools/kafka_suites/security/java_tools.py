"""Kafka's Java tools log in with each SASL mechanism, and manage ACLs, credentials and quotas."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from tests.kafka.clients.commands import CommandError, properties, run
from tests.kafka.jvm import java
from tools.kafka_suites.security.checks import USER, Outcome, attempt, node_with_user, summary

_TOOLS = "org.apache.kafka.tools"
_MODULES = "org.apache.kafka.common.security"


class JavaTools:
    version = "4.3.1"

    def why_left_out(self) -> str:
        return "" if shutil.which("javac") and shutil.which("mvn") else "it needs a JDK and Maven"

    def run(self, programs: Path, folder: Path) -> dict[str, int]:
        with node_with_user(folder) as (secured, by_mechanism):
            address = secured.cluster.kafka_bootstrap
            admin = _Tools(address, folder / "admin", "PLAIN", "token", secured.admin_token)

            def outcomes() -> Iterator[Outcome]:
                yield attempt("kafka-acls", _manage_acls, admin)
                yield attempt("kafka-configs: credentials", _manage_credentials, admin)
                yield attempt("kafka-configs: quotas", _manage_quotas, admin)
                for mechanism, secret in by_mechanism.items():
                    tools = _Tools(address, folder / mechanism, mechanism, USER, secret)
                    yield attempt(mechanism, tools.list_topics, mechanism)

            return summary(outcomes())


class _Tools:
    """Runs the tools with the credentials of one user."""

    def __init__(self, address: str, file: Path, mechanism: str, user: str, secret: str) -> None:
        self.address, self.file = address, file
        settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism}
        self._options = []
        if mechanism == "OAUTHBEARER":
            module = "oauthbearer.OAuthBearerLoginModule required"
            settings["sasl.oauthbearer.jwt.retriever.class"] = "ApiToken"
            settings["sasl.login.callback.handler.class"] = (
                f"{_MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler"
            )
            settings["sasl.oauthbearer.jwt.validator.class"] = "ApiToken"
            class_path = java(f"{_TOOLS}.TopicCommand")[-2]
            source = Path(__file__).with_name("ApiToken.java")
            run(["javac", "-proc:none", "-cp", class_path, "-d", file.parent, source])
            self._options = [
                f"-Dapi.token={secret}",
                *("-cp", f"{class_path}{os.pathsep}{file.parent}"),
                "-Xshare:off",  # the archive of classes does not fit this class path
            ]
        else:
            kind = "plain.Plain" if mechanism == "PLAIN" else "scram.Scram"
            module = f'{kind}LoginModule required username="{user}" password="{secret}"'
        settings["sasl.jaas.config"] = f"{_MODULES}.{module};"
        file.write_text("\n".join(properties(settings)))

    def acls(self, arguments: str, *expected: str, absent: str | None = None) -> None:
        self._run(f"{_TOOLS}.AclCommand", arguments, expected, absent)

    def configs(self, arguments: str, *expected: str, absent: str | None = None) -> None:
        self._run("kafka.admin.ConfigCommand", arguments, expected, absent)

    def list_topics(self, *expected: str, absent: str | None = None) -> None:
        self._run(f"{_TOOLS}.TopicCommand", "--list", expected, absent)

    def _run(self, main: str, words: str, expected: tuple[str, ...], absent: str | None) -> None:
        common = ["--bootstrap-server", self.address, "--command-config", self.file]
        output = run([*java(main)[:-1], *self._options, main, *common, *words.split()])
        if not all(text in output for text in expected) or (absent and absent in output):
            raise CommandError(f"unexpected output of {words}:\n{output}")


def _manage_acls(admin: _Tools) -> None:
    rules = "--allow-principal User:bob --producer --consumer --topic logs --group readers"
    admin.acls(f"--add {rules}")
    admin.acls("--list --principal User:bob", "operation=WRITE", "operation=READ", "name=readers")
    admin.acls(f"--remove --force {rules}")
    admin.acls("--list", f"User:{USER}", absent="User:bob")


def _manage_credentials(admin: _Tools) -> None:
    entity, mechanism = "--entity-type users --entity-name carol", "SCRAM-SHA-512"
    admin.configs(f"--alter {entity} --add-config {mechanism}=[iterations=8192,password=secret]")
    admin.configs(f"--describe {entity}", f"{mechanism}=iterations=8192")
    _Tools(admin.address, admin.file.with_name("carol"), mechanism, "carol", "secret").list_topics()
    admin.configs(f"--alter {entity} --delete-config {mechanism}")
    admin.configs("--describe --entity-type users", USER, absent="carol")


def _manage_quotas(admin: _Tools) -> None:
    entity = "--entity-type users --entity-name bob --entity-type clients --entity-default"
    admin.configs(f"--alter {entity} --add-config producer_byte_rate=1024")
    admin.configs(f"--describe {entity}", "producer_byte_rate=1024")
    admin.configs(f"--alter {entity} --delete-config producer_byte_rate")
    admin.configs(f"--describe {entity}", absent="producer_byte_rate")
