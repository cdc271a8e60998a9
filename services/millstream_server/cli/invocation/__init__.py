"""The parts that all commands share: flags, clients, output and errors."""
