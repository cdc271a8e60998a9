"""Generates the Grafana dashboards from code. Usage: python generate.py OUTPUT_FOLDER"""

import sys
from pathlib import Path

from dashboards import groups, overview, quorum, topics
from grafana_foundation_sdk.cog.encoder import JSONEncoder


def main() -> None:
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    for module in (overview, topics, groups, quorum):
        board = module.build()
        text = JSONEncoder(sort_keys=True, indent=2).encode(board)
        (folder / f"{board.uid}.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
