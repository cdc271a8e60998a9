"""What the command line needs from the SDK's clients beyond their public API.

The rest of ``millstream.shared`` lies below the clients. This package lies above them, so the SDK
never imports it.
"""
