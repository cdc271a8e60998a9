"""What the generated messages are built from."""
