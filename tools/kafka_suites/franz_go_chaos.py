"""Extends franz-go's chaos mode to its transaction test.

With KGO_TEST_CHAOS=1, the clients of TestGroupETL use a dialer whose connections fail after 0.5 to
1.5 seconds. The clients of TestTxnEtl ignore the variable, so a copy of the tests gives them the
same dialer. The copy also prints a line for each failed connection, so that they can be counted.
"""

from pathlib import Path

CLOSED_LINE = "chaos closed a connection"
_DIALER = " Dialer(chaosDialer{}.DialContext),"
# A file, a text in it, and the code to insert after each occurrence of the text.
_INSERTIONS = (
    ("txn_test.go", 'TransactionalID("p"+randsha()),', _DIALER),
    ("txn_test.go", "TransactionalID(txid),", _DIALER),
    ("helpers_test.go", "c.once.Do(func() { c.Close()", f'; fmt.Println("{CLOSED_LINE}")'),
)


def add_chaos(package: Path) -> None:
    """Change the tests in a writable copy of the package ``kgo``. Raises ValueError if they lack
    one of the places to change."""
    for name, place, code in _INSERTIONS:
        text = (package / name).read_text()
        if place not in text:
            raise ValueError(f"franz-go's {name} does not contain {place}")
        (package / name).write_text(text.replace(place, place + code))
