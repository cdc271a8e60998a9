"""The framing between a broker and a search worker.

Each message is its length, followed by a ``ScanTask`` or, from the worker, a ``ScanResult``.
"""

import struct

LENGTH = struct.Struct("<I")
