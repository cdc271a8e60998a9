"""Secrets that a cut could separate from themselves, or from the text that identifies them."""

from typing import NamedTuple


class Secret(NamedTuple):
    """``sign`` is in every part of the secret value, and in no filler."""

    text: str
    sign: str = "Z"

    @property
    def step(self) -> int:
        """The distance between the cuts that are worth trying."""
        return 1 + len(self.text) // 60


SECRETS = [
    Secret("Authorization: Bearer ZZ3ZZZZ4ZZZZZZZZZ5ZZZZZZ"),
    Secret("password=ZZZZ,ZZ;ZZ"),
    Secret("password = 'ZZ ZZ, ZZ'"),
    Secret('"password": "ZZ, ZZ\\", ZZ"'),
    Secret('\\"password\\":\\"ZZ ZZ\\"'),
    Secret('"password" : ["ZZ", {"ZZ": "ZZ"}, "ZZ"]'),
    Secret("--password ZZZZZZ"),
    Secret("postgres://ann:ZZ,ZZ&ZZ@db/shop"),
    Secret("4111 1111 1111 1111", sign="1"),
    Secret("ZZ.ZZ@ZZZ.example"),
    Secret(f"eyJZZZZZZZZZ.eyJ{'Z' * 5000}.{'Z' * 43}"),
    Secret("-----BEGIN PRIVATE KEY-----\nZZZZZZZZ\nZZZZZZZZ\n-----END PRIVATE KEY-----"),
]
FILLERS = ["green tea, and milk ", '{"tea":"green","n":7}, ', "tea=green note='hot cup' "]
