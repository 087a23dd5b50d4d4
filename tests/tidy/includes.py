"""Who may include whom: the table of the architecture, as code.

A folder includes only itself and the folders below it (BELOW, which is transitive). Some folders
have a face, the headers that others may include (FACES). LIBRARIES says which files may include
which third-party headers. The C library is open to all but the pure files, which see no clock, no
thread and no socket, and include only other pure files.
"""
import os
import re

# Each folder, and the folders directly below it. A folder stands after those that it names, so
# that the table cannot have a cycle.
BELOW = {
    "fsm/base": [],
    "fsm/codec": ["fsm/base"],
    "fsm/tables": ["fsm/codec"],
    "fsm": ["fsm/tables"],
    "fsm/snapshot": ["fsm"],

    "raft/wrap": ["fsm/snapshot"],
    "raft/wire": ["fsm/snapshot"],
    "raft/timing": ["fsm/base"],
    "raft/guard": ["fsm/snapshot"],
    "raft/fsck": ["raft/wrap"],
    "raft/disk": ["raft/fsck", "raft/wire"],
    "raft/recovery": ["raft/disk"],
    "raft/replica": ["raft/disk", "raft/guard", "raft/timing"],

    "client": [],  # the installed headers
    "client/protocol": ["fsm/codec"],
    "client/lease": ["fsm/codec"],
    "client/net": ["fsm/base"],
    "client/config": ["fsm/base"],
    "client/rpc/base": ["client/protocol", "client/net", "client"],
    "client/rpc/remote": ["client/rpc/base"],
    "client/rpc": ["client/rpc/remote"],
    "client/keeper": ["client/rpc", "client/lease"],
    "client/lock": ["client/keeper"],
    "client/findings": ["client"],
    "client/stop": ["client/rpc/base"],
    "client/cli": ["client/findings", "fsm/base"],
    "client/cli/hold": ["client/cli"],
    "client/cli/run": ["client/cli", "client/config", "client/stop"],
    "client/cli/commands": ["client/cli/hold", "client/cli/run"],

    "node/os": ["fsm/codec"],
    "node/log": ["node/os", "client/net"],
    "node/router": ["client/protocol"],
    "node/net": ["node/os", "client/protocol"],
    "node/net/tls": ["node/os"],
    "node/net/gossip": ["raft/timing", "node/os"],
    "node/net/link": ["node/net", "node/net/tls", "raft/timing"],
    "node/config": ["node/net/tls", "client/config"],
    "node/membership": ["node/router", "node/net", "node/net/gossip", "raft/replica"],
    "node/why": ["node/log", "client/protocol"],
    "node/dispatch/order": ["node/membership"],
    "node/dispatch/memory": ["node/membership"],
    "node/dispatch": ["node/dispatch/memory", "node/dispatch/order", "node/why"],
    "node/cluster/base": ["node/dispatch", "node/net/link", "node/config"],
    "node/cluster/trust": ["node/cluster/base"],
    "node/cluster/formation": ["node/cluster/trust"],
    "node/cluster": ["node/cluster/formation"],
    "node/api": ["node/dispatch", "node/net/tls"],
    "node/api/port": ["node/api"],
    "node/api/native": ["node/api/port", "client/rpc"],
    "node/api/http": ["node/api/port", "node/config"],
    "node/api/dashboard": ["node/api/http", "client/findings"],
    "node/api/json": ["node/api/http"],
    "node/api/resp/core": ["node/api"],
    "node/api/resp": ["node/api/resp/core", "node/api/port", "node/config"],
    "node/lua": ["node/api/resp/core"],
    "node/server/base": ["node/api/native", "node/api/resp", "node/api/dashboard", "node/api/json",
                         "node/cluster"],
    "node/server/status": ["node/server/base"],
    "node/server": ["node/server/status", "raft/recovery"],
    "node": ["node/server", "client/stop"],
}

# Folders that users copy and build alone. Their files include each other by name, and see only the
# installed headers of the product.
STANDALONE = {"node/examples/gateway"}

# (headers, the only files outside their own top folder that may include them); the first row that
# matches a header decides.
FACES = [
    (r"raft/replica/replica\.h", r"node/(server|cluster|dispatch|membership)/.*"),
    (r"raft/recovery/recovery\.h", r"node/server/offline\.c"),
    (r"raft/timing/timeouts\.h", r"node/.*"),
    (r"raft/.*", r""),
    (r"client/rpc/base/(process|time_namespace)\.h", r"node/api/.*"),
    (r"client/rpc/client\.h", r"node/(tenure_node|embedded_stop)\.c|node/api/native/inproc\.[ch]"),
    (r"client/net/thread\.h", r"node/log/line_writer\.c"),
    (r"client/net/.*", r"node/tenure_node\.c|node/api/native/.*"),
    (r"client/rpc/.*", r"node/tenure_node\.c|node/api/native/inproc\.[ch]"),
    (r"fsm/(base/\w+|codec/types|codec/access_role)\.h", r".*"),
    (r"fsm/codec/(command|operations|policy|result|changes)\.h", r"(raft|node)/.*"),
    (r"fsm/.*", r"raft/.*|node/(server|cluster|dispatch|membership)/.*"),
]

# Third-party headers and the only files that may include them.
LIBRARIES = [
    (r"msgpack(/.*)?\.h", r"fsm/codec/\w*codec\.[ch]|fsm/(codec/result|snapshot/snapshot)\.c"
                          r"|client/protocol/(\w+\.c|slots\.h)"
                          r"|node/net/gossip/packet\.c|node/api/json/json_(request|reply)\.c"),
    (r"raft(/.*)?\.h", r"raft/(?!replica/replica\.h).*"),
    (r"uv\.h", r"raft/(disk|fsck|guard|recovery)/.*|node/(?!dispatch/|membership/|router/).*"),
    (r"libconfig\.h", r"node/config/\w+\.c|client/cli/run/node_files\.c"),
    (r"openssl/.*", r"client/net/client_tls\.c"
                    r"|node/net/tls/(\w+\.c|certificate_internal\.h)|node/os/exit_hook\.c"),
    (r"sodium\.h", r"node/api/json/json_(request|reply)\.c|client/net/url\.c|client/rpc/watch\.c|"
                   r"node/net/gossip/seal\.c|node/net/tls/join_token\.c|client/rpc/derive\.c"
                   r"|node/config/password\.c|node/api/http/guard\.c"),
    (r"microhttpd\.h", r"node/api/http/http_internal\.h"),
    (r"(lua|lualib|lauxlib|lua-cjson|seccomp)\.h", r"node/lua/.*"),
    (r"utf8proc\.h", r"node/api/dashboard/lease_search\.c"),
    (r"jansson\.h", r"client/cli/.*|node/api/(dashboard|json)/.*"),
]

# Files that decide and do nothing else.
PURE = (r"(node/router/\w+|node/config/config\w*|node/os/(address|endpoint)"
        r"|node/net/(transport|peer_frame)|node/net/link/(link_frame|targets|twin)"
        r"|node/net/gossip/(swim\w*|packet|seal)|node/api/(validate|native/shared_owners)"
        r"|node/api/(authorize|caller(?=\.h)|resp/core/wire|resp/scan)"
        r"|node/why/(answer|caller_process)"
        r"|node/cluster/formation/(muster|charter)"
        r"|node/membership/(roles|members|health|reconfig_plan)"
        r"|node/dispatch/(digest_vote|forward_gate|queue_reply|read_reply)"
        r"|client/(protocol|lease|config)/\w+|client/rpc/base/retry|raft/wire/message_codec"
        r"|node/dispatch/memory/(budget|memory_gate)"
        r"|raft/replica/(replica(?=\.h)|batch|cluster_clock|read_index|change_rules))\.[ch]")

FREESTANDING = {"stdckdint.h", "stddef.h", "stdint.h", "limits.h", "stdarg.h", "float.h",
                "iso646.h", "string.h", "stdlib.h", "inttypes.h"}
# Headers that a pure file has no business with: clocks, threads, sockets, files.
IMPURE = (r"time\.h|sys/.*|netinet/.*|pthread\.h|threads\.h|unistd\.h|poll\.h|fcntl\.h"
          r"|signal\.h|netdb\.h|uv\.h")


def _visible():
    visible = {}
    for folder, below in BELOW.items():
        visible[folder] = {folder}.union(*(visible[other] for other in below))
    return visible


VISIBLE = _visible()


def _matches(pattern, path):
    return re.fullmatch(pattern, path) is not None


def _system_error(path, header):
    if _matches(PURE, path) and _matches(IMPURE, header):
        return f"a pure file may not include <{header}>"
    for library, users in LIBRARIES:
        if _matches(library, header):
            return None if _matches(users, path) else f"<{header}> belongs to other files"
    # check.c writes to standard error as the process dies.
    if path.startswith("fsm/") and header not in FREESTANDING and path != "fsm/base/check.c":
        return f"{os.path.dirname(path)} may not include <{header}>"
    return None


def _is_allowed(path, header):
    folder = os.path.dirname(path)
    if header == "tenure.h":  # the installed headers find each other wherever they are
        return folder == "client"
    if folder in STANDALONE:
        return "/" not in header
    if os.path.dirname(header) not in VISIBLE.get(folder, ()):
        return False
    if _matches(PURE, path) and not header.startswith("fsm/") and not _matches(PURE, header):
        return False
    if header.split("/")[0] == path.split("/")[0]:
        return True
    return _matches(next((users for face, users in FACES if _matches(face, header)), ".*"), path)


def error_of(path, is_ours, header):
    """Why that file may not include that header, or None."""
    if path.startswith("tests/"):
        is_allowed = not is_ours or header.endswith(".h")
    elif is_ours:
        is_allowed = _is_allowed(path, header)
    else:
        return _system_error(path, header)
    return None if is_allowed else f'may not include "{header}"'
