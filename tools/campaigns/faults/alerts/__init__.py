"""Causes incidents during the faults, and checks that alerts report all of them."""
