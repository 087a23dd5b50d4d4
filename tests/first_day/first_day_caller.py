"""Takes a lock in the cluster of TENURE_SOCKET, and prints the error. Arguments: NAMESPACE TTL_MS.
"""
import ctypes
import sys

import tenure

try:
    with tenure.Client(namespace=sys.argv[1]) as client:
        with client.lock("python", ttl_ms=int(sys.argv[2])):
            ctypes.PyDLL(None).usleep(200_000)  # Work that keeps the GIL also delays renewals.
except tenure.TenureError as error:
    sys.exit(f"{type(error).__name__}: {error}")
