"""The parts that all commands share: options, clients, output and errors."""
