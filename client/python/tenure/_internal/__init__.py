"""The one implementation of both clients, written as coroutines over a ``rpc.runtime.Runtime``.

``tenure.aio`` awaits these classes on an event loop. The blocking classes of ``tenure`` wrap them
and run them on a runtime whose waits block. Programs import from those two, not from here.

The folders are named as in the C client. Each imports only from those before it: ``protocol``,
``rpc``, ``lease``, ``keeper``.
"""
