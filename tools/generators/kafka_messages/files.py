"""Writes the modules for Kafka's messages and error codes."""

import subprocess
import sys
from pathlib import Path

from kio.schema.errors import ErrorCode
from kio.schema.index import api_key_map

from tests.kafka.schemas import NEWEST_VERSIONS
from tools.generators.kafka_messages.source import NOTE, Module

ROOT = Path(__file__).parents[3]
PACKAGE = Path("services/millstream_server/kafka/protocol/messages")
ERROR_CODES = Path("protos/python/millstream_protocol/kafka_error_codes.py")


def generate(root):
    names = {key: name.title().replace("_", "") for key, name in sorted(api_key_map.items())}
    texts = {
        "__init__": '"""Messages of Kafka\'s protocol, from the schemas of kio (Apache-2.0).\n\n'
        f'{NOTE}\n"""\n',
        "api_names": f'"""All requests of Kafka by their keys. {NOTE}"""\n\nAPI_NAMES = {names}\n',
        **{api: Module(api).text() for api in NEWEST_VERSIONS},
    }
    paths = {root / PACKAGE / f"{name}.py": text for name, text in texts.items()}
    paths[root / ERROR_CODES] = (
        f'"""Kafka\'s errors. {NOTE}"""\n\nimport enum\n\nclass ErrorCode(enum.IntEnum):\n'
        + "".join(f"    {code.name.upper()} = {code.value}\n" for code in ErrorCode)
    )
    for stale in (root / PACKAGE).glob("*.py"):
        stale.unlink()
    for path, text in paths.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    options = ["--quiet", "--no-cache", "--config", ROOT / "pyproject.toml"]
    for command in (["check", "--fix", "--select", "F401"], ["format"]):
        subprocess.run([sys.executable, "-m", "ruff", *command, *options, *paths], check=True)
