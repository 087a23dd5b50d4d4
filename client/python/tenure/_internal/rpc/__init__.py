"""Calls and watches. Every call goes through these layers:

    client        the verbs: arguments in, results out
    wait_for_key  the calls of a wait for a key, which is a member of one of the ``lines``
    driver        waits for one call; ``pipeline`` puts many on one connection
    call          the rules for a request's deadline, errors and repeats, without I/O
    connection    requests to a socket, and replies to their calls; ``pool`` keeps the idle ones
    remote        what the network port adds

They wait only through a ``runtime``, which is ``threads`` or ``tasks``.
"""
