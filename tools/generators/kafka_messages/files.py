"""Writes the generated package into a folder."""

import subprocess
import sys
from pathlib import Path

from kio.schema.errors import ErrorCode
from kio.schema.index import api_key_map

from tools.generators.kafka_messages.schemas import NEWEST_VERSIONS
from tools.generators.kafka_messages.source import NOTE, Module

_ROOT = Path(__file__).parents[3]
PACKAGE = _ROOT / "services/millstream_server/kafka/protocol/messages"


def generate(folder):
    names = {key: name.title().replace("_", "") for key, name in sorted(api_key_map.items())}
    texts = {
        "__init__": '"""Messages of Kafka\'s protocol, from the schemas of kio (Apache-2.0).\n\n'
        f'{NOTE}\n"""\n',
        "api_names": f'"""All requests of Kafka by their keys. {NOTE}"""\n\nAPI_NAMES = {names}\n',
        "error_codes": f'"""Kafka\'s errors. {NOTE}"""\n\nimport enum\n\n'
        "class ErrorCode(enum.IntEnum):\n"
        + "".join(f"    {code.name.upper()} = {code.value}\n" for code in ErrorCode),
        **{api: Module(api).text() for api in NEWEST_VERSIONS},
    }
    for stale in folder.glob("*.py"):
        stale.unlink()
    paths = [folder / f"{name}.py" for name in texts]
    for path, text in zip(paths, texts.values(), strict=True):
        path.write_text(text)
    options = ["--quiet", "--no-cache", "--config", _ROOT / "pyproject.toml"]
    for command in (["check", "--fix", "--select", "F401"], ["format"]):
        subprocess.run([sys.executable, "-m", "ruff", *command, *options, *paths], check=True)
