"""The part of policies that runs on a broker."""
