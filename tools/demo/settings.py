"""Parses the demo's settings from environment variables."""

from collections.abc import Mapping
from dataclasses import dataclass

DEFAULT_RECORDS = 200_000
ROLES = ("metadata", "coordinator", "broker")
NOBODY = "nobody"
TAMPERS = ("drop", "duplicate", "swap")


class SettingsError(ValueError):
    """A variable has an invalid value. The message is shown to the user."""


@dataclass(frozen=True)
class Settings:
    """The demo's settings. ``make help`` describes the variables."""

    # How many records to ship (RECORDS).
    records: int = DEFAULT_RECORDS
    # The log files to send (LOGS). By default, the cluster's own logs and the machine's dpkg.log.
    logs: tuple[str, ...] = ()
    # Leave the cluster running at the end (KEEP).
    keep: bool = False
    # The roles of the nodes to kill during the demo (KILL). For "broker", the leader of partition 0
    # is killed.
    kill: tuple[str, ...] = ("broker",)
    # How to falsify seven of the records read (DEMO_TAMPER), or empty to leave them alone.
    tamper: str = ""

    @property
    def excuse_redelivery(self) -> bool:
        """Whether redeliveries are allowed, because a coordinator is killed."""
        return "coordinator" in self.kill


def read_settings(environment: Mapping[str, str]) -> Settings:
    """Read RECORDS, LOGS, KEEP, KILL and DEMO_TAMPER. Raises SettingsError."""
    records = environment.get("RECORDS") or str(DEFAULT_RECORDS)
    if not records.isdigit() or int(records) < 1:
        raise SettingsError(f"RECORDS={records} is not a number of records")
    victims = environment.get("KILL") or ",".join(Settings.kill)
    kill = tuple(part.strip() for part in victims.split(",") if part.strip())
    if kill == (NOBODY,):
        kill = ()
    for role in kill:
        if role not in ROLES:
            raise SettingsError(
                f"KILL={role} is unknown: use any of {', '.join(ROLES)}, or {NOBODY}"
            )
    tamper = environment.get("DEMO_TAMPER", "")
    if tamper and tamper not in TAMPERS:
        raise SettingsError(f"DEMO_TAMPER={tamper} is unknown: use one of {', '.join(TAMPERS)}")
    return Settings(
        records=int(records),
        logs=tuple(environment.get("LOGS", "").split()),
        keep=environment.get("KEEP", "") not in ("", "0"),
        kill=kill,
        tamper=tamper,
    )
