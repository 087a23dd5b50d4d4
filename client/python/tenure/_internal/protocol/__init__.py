"""Messages of the local API and the rules for their values. No I/O."""

import sys

# No installer has brought the dependency if the package runs from a checkout.
try:
    import msgpack  # type: ignore  # noqa: F401
except ModuleNotFoundError as missing:
    raise ModuleNotFoundError(
        f"tenure needs msgpack, which {sys.executable} lacks; install it with pip, or in a "
        "checkout run the program with scripts/python",
        name=missing.name) from None
