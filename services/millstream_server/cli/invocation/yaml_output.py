"""Writes the documents of ``--format yaml``."""

import sys
from io import StringIO
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.representer import SafeRepresenter
from ruamel.yaml.resolver import VersionedResolver

from millstream_server.runtime.text.control_characters import UNSAFE


class _Resolver(VersionedResolver):
    """Quotes texts such as ``no`` and ``12:30``, because many programs still read YAML 1.1."""

    @property
    def processing_version(self) -> tuple[int, int]:
        return 1, 1


class _Representer(SafeRepresenter):
    def represent_scalar(self, tag: Any, value: Any, style: Any = None, anchor: Any = None) -> Any:
        # YAML has JSON's escapes, but only between double quotes.
        return super().represent_scalar(tag, value, '"' if UNSAFE.search(value) else style, anchor)


def yaml_text(document: Any) -> str:
    """Return a document in block style, with its keys in their order."""
    yaml = YAML(typ="safe", pure=True)
    yaml.Resolver, yaml.Representer = _Resolver, _Representer
    yaml.default_flow_style = False
    yaml.representer.sort_base_mapping_type_on_output = False
    yaml.width = sys.maxsize
    text = StringIO()
    yaml.dump(document, text)
    return text.getvalue()
