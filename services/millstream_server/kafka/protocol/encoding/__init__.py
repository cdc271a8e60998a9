"""The building blocks of the generated message classes."""
