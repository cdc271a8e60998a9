"""An error about a setting names the option or the variable that the user has set."""

import pytest

from millstream_server.cli.main import main
from millstream_server.runtime.network.ports import LOOPBACK, ReservedPorts


@pytest.fixture
def error_of(monkeypatch, capsys, tmp_path):
    """Return a function that runs a command with some variables, and returns its error."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "bad.toml").write_text("= 1")

    def run(variables, *options):
        for name, value in variables.items():
            monkeypatch.setenv(f"MILLSTREAM_{name}", value)
        assert main(["topic", "list", *options])
        return capsys.readouterr().err

    with ReservedPorts() as ports:
        [port] = ports.take_all([0])
        monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", f"{LOOPBACK}:{port}")
        yield run


@pytest.mark.parametrize("path", ["missing.properties", "bad.toml"])
def test_an_unusable_settings_file_is_blamed_on_whatever_names_it(error_of, path):
    error = error_of({"CONFIG": path})
    assert f"MILLSTREAM_CONFIG {path}: " in error
    assert "--config" not in error
    error = error_of({"CONFIG": "other.properties"}, "--config", path)
    assert f"--config {path}: " in error
    assert "MILLSTREAM" not in error


@pytest.mark.parametrize(
    "variables",
    [
        {"BOOTSTRAP_SERVERS": "no-port"},
        {"BOOTSTRAP_SERVERS": "http://[unclosed"},
        {"TOKEN_FILE": "missing.token"},
        {"TOKEN": "two words"},
        {"TOKEN": "t", "TOKEN_FILE": "missing.token"},
        {"PASSWORD": "without a user"},
        {"USERNAME": "a:b", "PASSWORD": "p"},
    ],
    ids=str,
)
def test_an_invalid_setting_names_its_variable(error_of, variables):
    assert f" is set by MILLSTREAM_{next(iter(variables))}" in error_of(variables)


@pytest.mark.parametrize(
    "options", [("-b", "no-port"), ("-b", "http://[unclosed"), ("--token-file", "missing.token")]
)
def test_a_variable_that_an_option_overrides_is_not_blamed(error_of, options):
    assert "MILLSTREAM" not in error_of({"TOKEN_FILE": "other.token"}, *options)
