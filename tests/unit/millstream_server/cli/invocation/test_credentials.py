"""The command line combines credentials from its options, its settings and the environment."""

import pytest

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import _DEFAULTS, build_invocation

PASSWORD = {"MILLSTREAM_USERNAME": "a", "MILLSTREAM_PASSWORD": "p"}


def credentials(environment, **options):
    invocation = build_invocation({**_DEFAULTS, **options}, environment)
    return {key: one for key, one in invocation.settings.items() if key != "bootstrap.servers"}


@pytest.mark.parametrize(
    ("environment", "options", "expected"),
    [
        ({"MILLSTREAM_TOKEN": ""}, {}, {}),
        ({"MILLSTREAM_TOKEN_FILE": "f"}, {}, {"token.file": "f"}),
        (PASSWORD, {}, {"username": "a", "password": "p"}),
        (PASSWORD, {"token_file": "f"}, {"token.file": "f"}),
        (PASSWORD, {"properties": ["sasl.password=q"]}, {"username": "a", "password": "q"}),
        (
            {"MILLSTREAM_TOKEN": "t", "MILLSTREAM_PASSWORD": "p"},
            {"login_user": "b"},
            {"username": "b", "password": "p"},
        ),
    ],
)
def test_options_override_the_credentials_in_the_environment(environment, options, expected):
    assert credentials(environment, **options) == expected


def test_a_token_in_the_environment_replaces_the_one_in_the_default_file(tmp_path):
    path = tmp_path / "client.properties"
    path.write_text("token.file=admin.token")
    environment = {"MILLSTREAM_CONFIG": str(path), "MILLSTREAM_TOKEN": "t"}
    assert credentials(environment) == {"token": "t"}
    assert credentials(environment, config=str(path)) == {"token.file": "admin.token"}


def test_the_password_of_another_user_is_asked_for(monkeypatch):
    with pytest.raises(UsageError, match="without a terminal"):
        credentials(PASSWORD, login_user="b")
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("getpass.getpass", lambda prompt: "typed")
    assert credentials(PASSWORD, login_user="b") == {"username": "b", "password": "typed"}


@pytest.mark.parametrize("options", [{"properties": ["mst_hunter2"]}, {"login_user": "a:hunter2"}])
def test_a_misplaced_secret_is_not_quoted(options):
    with pytest.raises(UsageError) as caught:
        credentials({}, **options)
    assert "hunter2" not in caught.value.message
