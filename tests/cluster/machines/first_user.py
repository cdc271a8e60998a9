"""Follows the example with a secured outside listener in docs/operating/networking.md.

Usage: python -m tests.cluster.machines.first_user FOLDER
"""

import re
import shutil
import sys
from dataclasses import replace
from pathlib import Path

from confluent_kafka.admin import AdminClient

from tests.cluster.machines.network import Machines
from tests.cluster.manual import ROOT, TIMEOUT_S, Example, examples

NODE, CLIENT = "10.0.0.1", "10.0.0.2"


def main(folder: Path) -> None:
    machines = Machines(folder, {})
    *setup, serve, create_user, settings, use = (
        replace(one, code=re.sub(r"node-1\.(internal|example\.org)", NODE, one.code))
        for one in examples(ROOT / "docs/operating/networking.md")
        if one.heading == "Security for each listener"
    )
    for example in setup:
        machines[NODE].check(example)
    machines[NODE].start(serve)

    # The bootstrap address is on loopback, but the advertised one is not.
    plaintext = "millstream user create alice --generate -b 127.0.0.1:9092"
    advice = f"comes from {NODE}: use a listener with TLS"
    machines[NODE].check(Example("", "", "sh", f"! {plaintext} 2> error && grep '{advice}' error"))
    machines[NODE].check(create_user)

    home = machines.folder(CLIENT)
    for name in ("alice.password", "tls/ca.pem"):
        shutil.copy(machines.folder(NODE) / name, home)
    machines[CLIENT].check(settings)
    machines[CLIENT].check(use)
    kafka = AdminClient(
        {
            "bootstrap.servers": f"{NODE}:19093",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(home / "ca.pem"),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "alice",
            "sasl.password": (home / "alice.password").read_text().strip(),
        }
    )
    assert "orders" in kafka.list_topics(timeout=TIMEOUT_S).topics


if __name__ == "__main__":
    main(Path(sys.argv[1]))
