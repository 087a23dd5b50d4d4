"""Registers the module names that pickles of versions 0.1.0 and 0.2.0 contain."""

import sys

from tenure._internal import keeper
from tenure._internal.keeper import lock
from tenure._internal.rpc import lock_owners, pool, process, threads

sys.modules.update(
    {
        "tenure.core": keeper,
        "tenure.core.lock": lock,
        "tenure.pool": pool,
        "tenure.process": process,
        "tenure.threads": threads,
    }
)
setattr(lock, "LockOwners", lock_owners.LockOwners)
