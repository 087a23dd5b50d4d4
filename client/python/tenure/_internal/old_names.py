"""Registers the module names that pickles of earlier versions contain."""

import sys

from tenure._internal import keeper
from tenure._internal.keeper import lock
from tenure._internal.rpc import lock_owners, pool, process, threads

sys.modules.update(
    {
        "tenure.core": keeper,
        "tenure.core.lock": lock,
        "tenure._internal.keeper.fair_lock": lock,
        "tenure.pool": pool,
        "tenure.process": process,
        "tenure.threads": threads,
    }
)
vars(lock).update(FairLock=lock.Lock, FairLease=lock.LockLease)
setattr(lock, "LockOwners", lock_owners.LockOwners)
