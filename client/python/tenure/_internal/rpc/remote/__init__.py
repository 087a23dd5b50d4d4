"""What the network port adds to a call:

    remote      gets a caller a connection that is logged in
    dial        tries the ``nodes`` in turn, through ``tls`` and ``login``
    channels    keeps a request that was given up from taking effect later
    borrowers   lets few callers dial at a time, and ``pace`` only one in an outage
    handshakes  keeps the handshakes that a caller leaves unfinished for the next
    distance    tells how far away the node is
"""
