"""The commit of each release, oldest first."""

RELEASES = {
    "0.1.0": "f6c3630",
    "0.2.0": "27fb9a8",
    "0.3.0": "deac5b1e",
    "0.4.0": "efb2eb77",
    "0.5.0": "17baa92e",
    "0.6.0": "04c06ba85",
    "0.7.0": "797410975",
}
*_, (LAST_VERSION, LAST_RELEASE) = RELEASES.items()
