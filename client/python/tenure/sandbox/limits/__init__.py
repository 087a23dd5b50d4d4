"""The limits on an acquire: how many sandboxes may exist (``quota`` and ``eviction``), how fast
they may start and stop (``throttle``), and how long the acquire may take (``budget``).
"""
