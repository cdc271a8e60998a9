"""The ways in which releases 0.4.0 and 0.5.0 read a line differently."""
