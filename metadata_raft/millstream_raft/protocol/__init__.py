"""The parts of the Raft protocol that this package adds to PySyncObj or corrects."""
