"""Finds the endpoint, the region and the credentials of a bucket.

obstore reads each cloud's environment variables and workload identities itself. This module adds
AWS's shared files, which it does not read.
"""

import configparser
import re
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import urlsplit

from millstream.shared.text_files import decode_text
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.archive.store.location import check_endpoint, check_region

_ENDPOINT_VARIABLES = {
    "s3": ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
    "az": ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"),
    "gs": (),
}
_AWS_DOMAINS = (".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".api.aws")
_KEYLESS_VARIABLES = (
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_METADATA_ENDPOINT",
    "AWS_SKIP_SIGNATURE",
)
_S3_KEYS = ("access_key_id", "secret_access_key", "session_token")
_SECRET_NAME = re.compile(r"((AWS|AZURE|GOOGLE)_\w*|secret_access_|session_)(?i:KEY|TOKEN|SECRET)")


def client_config(
    scheme: str, endpoint: str, region: str, environment: Mapping[str, str]
) -> dict[str, str]:
    """Return obstore's configuration. Arguments override the environment. Raises StoreError."""
    endpoint = endpoint or _first(environment, *_ENDPOINT_VARIABLES[scheme])
    config = {}
    if scheme == "s3":
        config = _s3_keys(environment)
        profile = {} if config else _profile(environment)
        config = config or _s3_keys(profile)
        endpoint = endpoint or _first(profile, "ENDPOINT_URL")
        config["region"] = (
            region
            or _first(environment, "AWS_REGION", "AWS_DEFAULT_REGION")
            or _first(profile, "REGION")
            or "us-east-1"
        )
    if endpoint:
        config["endpoint"] = endpoint
    for name, check in (("endpoint", check_endpoint), ("region", check_region)):
        try:
            if name in config:
                config[name] = check(config[name])
        except ValueError as error:
            raise StoreError(StoreErrorCause.MISCONFIGURED, f"the {name} {error}") from None
    if endpoint and scheme == "s3":
        # Without keys, obstore asks EC2 for the machine's role, which no other server accepts.
        has_credentials = "access_key_id" in config or _first(environment, *_KEYLESS_VARIABLES)
        if not (has_credentials or str(urlsplit(endpoint).hostname).endswith(_AWS_DOMAINS)):
            raise StoreError(
                StoreErrorCause.CREDENTIALS, f"there are no credentials for {endpoint}"
            )
        # obstore prefers this key, and would take it from the environment.
        config["aws_endpoint_url_s3"] = config["endpoint"]
    return config


def with_renewed_keys(
    config: Mapping[str, str], environment: Mapping[str, str]
) -> Mapping[str, str]:
    """Return an S3 configuration with the keys that AWS's shared files have now. It keeps its keys
    if the files have none, as while an agent rewrites them. This blocks."""
    try:
        keys = _s3_keys(environment) or _s3_keys(_profile(environment))
    except StoreError:
        return config
    if not keys or "access_key_id" not in config:
        return config
    return {name: value for name, value in config.items() if name not in _S3_KEYS} | keys


def has_endpoint_variable(scheme: str, environment: Mapping[str, str]) -> bool:
    """Return True if the environment chooses the server for URLs with this scheme."""
    return bool(_first(environment, *_ENDPOINT_VARIABLES.get(scheme, ())))


def secrets_in(values: Mapping[str, str]) -> list[str]:
    """Return the values of the variables and options that no message may contain."""
    return [value for name, value in values.items() if value and _SECRET_NAME.fullmatch(name)]


def _first(values: Mapping[str, str], *names: str) -> str:
    # A Kubernetes Secret that was created from a file often ends in a line break.
    return next(filter(None, (values.get(name, "").strip() for name in names)), "")


def _s3_keys(values: Mapping[str, str]) -> dict[str, str]:
    keys = {}
    for name in _S3_KEYS:
        value = _first(values, f"AWS_{name.upper()}")
        if value:
            keys[name] = value
    if keys and not keys.keys() >= {"access_key_id", "secret_access_key"}:
        raise StoreError(
            StoreErrorCause.CREDENTIALS, "the access key id or the secret access key is missing"
        )
    if not all(value.isprintable() for value in keys.values()):
        raise StoreError(StoreErrorCause.CREDENTIALS, "the credentials contain a control character")
    return keys


def _parsed_file(path: str) -> configparser.RawConfigParser:
    """Parse one of AWS's shared files. As for AWS's tools, an unreadable file is empty."""
    parser = configparser.RawConfigParser(strict=False)
    try:
        with suppress(OSError), open(path, "rb") as file:
            parser.read_string(decode_text(file.read()))
    except ValueError as error:
        problem = str(error)
    except configparser.MissingSectionHeaderError as error:
        problem = f"line {error.lineno} precedes the first section, such as [default]"
    except configparser.ParsingError as error:  # Its message quotes the line.
        problem = f"line {error.errors[0][0]} is not key = value"
    else:
        return parser
    raise StoreError(StoreErrorCause.MISCONFIGURED, f"{path} is not a valid INI file: {problem}")


def _profile(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the selected profile of AWS's shared files, with its names in upper case."""
    selected = _first(environment, "AWS_PROFILE")
    if not selected and _first(environment, "AWS_WEB_IDENTITY_TOKEN_FILE"):
        return {}
    name = selected or "default"
    home = environment.get("HOME")
    profile: dict[str, str] = {}
    for variable, file in (
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ):
        path = environment.get(variable) or (f"{home}/.aws/{file}" if home else "")
        parser = _parsed_file(path)
        for section in filter(parser.has_section, (name, f"profile {name}")):
            profile |= {key.upper(): value for key, value in parser.items(section)}
    if selected and "AWS_ACCESS_KEY_ID" not in profile:
        raise StoreError(
            StoreErrorCause.CREDENTIALS,
            f"the AWS profile {name} has no access keys, and profiles with SSO or a role are not "
            "supported",
        )
    return profile
