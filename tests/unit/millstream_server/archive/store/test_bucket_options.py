"""The sources of a bucket's endpoint, region and credentials. No test here creates a client."""

import pytest

from millstream_server.archive.store.bucket_options import client_config, with_renewed_keys
from millstream_server.archive.store.errors import StoreError

KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "Hunter2\n"}


def test_settings_override_the_environment():
    environment = {**KEYS, "AWS_ENDPOINT_URL": "http://a/", "AWS_DEFAULT_REGION": "west"}
    config = client_config("s3", "", "", environment)
    assert (config["endpoint"], config["region"]) == ("http://a", "west")
    assert config["secret_access_key"] == "Hunter2"
    config = client_config("s3", "https://b", "east", environment)
    assert (config["endpoint"], config["region"]) == ("https://b", "east")


def test_the_shared_files_apply_if_the_environment_has_no_credentials(tmp_path):
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text("[profile logs]\nregion = north\n")
    (tmp_path / ".aws/credentials").write_text(
        "[default]\naws_access_key_id=a\naws_secret_access_key=b\n"
        "[logs]\naws_access_key_id=c\naws_secret_access_key=d%\n"
    )

    def config(**variables):
        return client_config("s3", "", "", {"HOME": str(tmp_path), **variables})

    assert config()["access_key_id"] == "a"
    assert list(config(AWS_PROFILE="logs").values()) == ["c", "d%", "north"]
    assert config(**KEYS)["access_key_id"] == "id"
    assert "access_key_id" not in config(AWS_WEB_IDENTITY_TOKEN_FILE="token")


@pytest.mark.parametrize(
    ("environment", "message"),
    [
        ({"AWS_SECRET_ACCESS_KEY": "Hunter2"}, "is missing"),
        ({**KEYS, "AWS_SESSION_TOKEN": "a\nHunter2"}, "control character"),
        ({**KEYS, "AWS_ENDPOINT_URL": "http://a:Hunter2@b"}, "the endpoint must be"),
        ({**KEYS, "AWS_REGION": "EU (Ireland)"}, "the region must be"),
        ({"AWS_ENDPOINT_URL": "http://minio:9000"}, "there are no credentials"),
        ({"AWS_PROFILE": "sso"}, "has no access keys"),
    ],
)
def test_a_mistake_in_the_environment_is_named_without_secrets(environment, message):
    with pytest.raises(StoreError, match=message) as caught:
        client_config("s3", "", "", environment)
    assert "Hunter2" not in str(caught.value)


def test_an_emptied_credentials_file_keeps_the_previous_keys(tmp_path):
    (tmp_path / "credentials").touch()
    config = client_config("s3", "", "", KEYS)
    environment = {"AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "credentials")}
    assert with_renewed_keys(config, environment) == config
