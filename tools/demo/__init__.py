"""``make demo``: sends real log lines through a cluster of separate processes, and verifies that
none was lost, duplicated, reordered or left uncommitted."""
