"""Takes a lock in the cluster of TENURE_SOCKET, and prints the error. Arguments: NAMESPACE TTL_MS.
"""
import contextlib
import ctypes
import os
import resource
import sys

import tenure

try:
    with tenure.Client(namespace=sys.argv[1]) as client:
        if os.environ.get("FILL_FILES") == "after a try":
            with contextlib.suppress(tenure.TenureError):
                client.hello(deadline_ms=500)
        if os.environ.get("FILL_FILES"):
            resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
        with client.lock("python", ttl_ms=int(sys.argv[2])):
            ctypes.PyDLL(None).usleep(200_000)  # Work that keeps the GIL also delays renewals.
except tenure.TenureError as error:
    sys.exit(f"{type(error).__name__}: {error}")
