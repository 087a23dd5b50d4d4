#!/usr/bin/env -S /bin/sh -c 'exec "${0%/*}/../../scripts/python" -B "$0" "$@"'
"""Checks that `tenure doctor` tells of each lasting condition that a node logs.

Usage: log_events.py

Each event that the source logs as a warning or an error needs a row in EVENTS: the process ends,
the condition passes, or `doctor` has a finding for it. The finding must exist in the source.
"""
import argparse
import pathlib
import re
import sys
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]

ENDS = "ends"  # the process logs the event as it ends
PASSES = "passes"  # the node repairs the condition itself, or nothing is left to repair

# Any other value names the findings of `doctor` that stand while the condition lasts.
EVENTS = {
    # the start
    "address_refused": ENDS, "api_refused": ENDS, "credentials_refused": ENDS,
    "data_refused": ENDS, "http_refused": ENDS, "no_data_directory": ENDS, "no_randomness": ENDS,
    "open_files_refused": ENDS, "openssl_refused": ENDS, "path_refused": ENDS,
    "redis_refused": ENDS, "socket_refused": ENDS,
    "not_checked": ENDS,  # only --check-config logs it
    "address_not_up": "address_not_up",
    "insecure_network": "insecure_network",
    "listens_on_loopback": "listens_on_loopback",
    "notify_failed": PASSES,  # the service manager ends a node that it has not heard from
    "old_id_discarded": PASSES,  # the other nodes report the old id, if it is a member
    "peers_file_unread": PASSES,  # the node writes that file again
    "twin_awaited": PASSES,
    # These two only repeat what the operator has allowed by an option or a mount.
    "insecure_socket_folder": PASSES, "redis_listening": PASSES,

    # the end
    "cluster_lost": ENDS, "fail_stop": ENDS, "name_taken": ENDS, "removed": ENDS, "stopped": ENDS,
    "superseded": ENDS, "superseded_file_unwritten": ENDS, "twin": ENDS,
    "twin_file_unwritten": ENDS,

    # joining
    "bootstrap_waiting": "bootstrap_waiting",
    "cluster_full": "members_full",
    "dead_member_removed": PASSES,
    "init_failed": PASSES,  # `tenure cluster init` fails with it
    "join_answer_unusable": "join_answer_unusable",
    "join_failed": "join_failed",
    "join_refused": "join_file_awaited",  # ends the node, unless that waits for its token's file
    "join_unanswered": "join_unanswered",
    "join_waits": "join_waits",
    "joining": "join_failed",
    "rejoining": "rejoining",

    # members and links
    "change_done": PASSES,  # the leader tries the change again
    "follow_failed": "follow_failed",
    "gossip_key_unknown": "gossip_key_unknown",
    "leadership_transfer": PASSES,
    "link_down": "degraded members_down no_connections",
    "link_refused": "link_refused certificate_refused",
    "link_revoked": PASSES,
    "member_down": "degraded members_down",
    "name_shared": "name_shared",
    "name_unresolved": "name_unresolved",
    "older_generation_met": "state_lost",
    "one_way": "one_way",
    "recovery_ignored": "recovery_ignored",
    "twin_seen": "twin",
    "two_clusters": "two_clusters",
    "udp_lost": "no_packets",

    # certificates and secrets
    "api_certificate_missing": "port_closed",
    "api_certificate_retained": "certificate_retained",
    "certificate_unsigned": "certificate_unsigned",
    "credentials_unusable": "credentials_unusable",
    "http_certificate_retained": "certificate_retained",
    "redis_certificate_kept": "certificate_retained",
    "secret_retained": "secret_retained",
    "wall_clock_jumped": "wall_clocks",

    # disks and the state
    "credentials_unwritten": "file_unwritten", "member_file_unwritten": "file_unwritten",
    "peers_file_unwritten": "file_unwritten", "seniority_file_unwritten": "file_unwritten",
    "digest_differs": "quarantined states_differ",
    "disk_stalled": "disk_stalled",
    "follower_stranded": "follower_stranded",
    "log_incomplete": "log_incomplete",
    "log_went_back": PASSES,  # the leader refills that log
    "quarantined": "states_differ",
    "replica": "disk_full disk_slow disk_retrying snapshot_failing",  # a report of raft/disk
    "snapshot_damaged": "snapshot_damaged",
    "snapshot_rejected": "snapshot_rejected",

    # the host
    "memory_limit": "memory_limit",
    "node_paused": PASSES,  # if pauses recur, the node also logs `starved`
    "signal_ignored": PASSES,
    "starved": "starved",

    # clients
    "access_audit": "access_audit",
    "access_denied": "access_denied",
    "api_connection_dropped": "api_connection_dropped",
    "login_failed": "login_failed",
    "redis_command_refused": "redis_refused",
    "redis_connection_dropped": "redis_connection_dropped",
    "redis_connection_refused": "port_full",
    "redis_lua_lost": "redis_lua_lost",
    "redis_lua_unavailable": "redis_no_lua",
    "socket_lost": "socket_lost",
    "socket_restored": PASSES,
    "wrong_protocol": "wrong_protocol",
}

# Where a call takes its event from a variable: the variable, and what finds the names in it.
INDIRECT = {
    "event": r'(?:refuse_start\(node, |\*out_event = |raise_problem\(snapshots,[^;"]*'
             r'|store_identity\(replica, [^;"]*)"(\w+)"',
    "check->event": r'struct address_check \w+ = \{[^}]*, "(\w+)"',
    "config->certificate_retained_event": r'\.certificate_retained_event = "(\w+)"',
}
# A call that chooses its level and its event together logs these at the level `info`.
INFO_EVENTS = {"ephemeral_member_removed", "member_back", "state_agrees"}
CALL = re.compile(r"(?<=\s)(LOG_EVENT|log_write|log_event|replica_log)\((?!struct )")
FINDING = re.compile(r'(?:WARNING|PROBLEM|NOTE|NAMES)\(\s*"(\w+)"|'
                     r'\{"(\w+)", (?:true|false|"names_)')
QUIET_LEVELS = re.compile(r"(?:.* \? )?(?:(?:LOG_LEVEL_INFO|LOG_LEVEL_DEBUG|2|3)(?: : )?)+")


def read(*directories: str) -> str:
    """The C of these directories, without comments and without the log's own module."""
    paths = (path for directory in directories for path in sorted((ROOT / directory).rglob("*.c")))
    code = "".join(path.read_text("utf-8") for path in paths if path.parent.name != "log")
    return re.sub(r"\s+", " ", re.sub(r"/\*.*?\*/", "", code, flags=re.DOTALL))


def first_arguments(code: str, start: int) -> list[str]:
    """The first three arguments of the call whose parenthesis opens before `start`."""
    arguments, depth = [""], 0
    for token in re.findall(r'"(?:\\.|[^"\\])*"|.', code[start:start + 1000]):
        depth += {"(": 1, ")": -1}.get(token, 0)
        if depth < 0 or (token == "," and depth == 0 and len(arguments) == 3):
            break
        if token == "," and depth == 0:
            arguments.append("")
        else:
            arguments[-1] += token
    return [argument.strip() for argument in arguments]


def logged_events(code: str) -> Iterator[str]:
    """The events of each call whose level may be a warning or an error. An event that cannot be
    found is yielded as its expression, for which the table has no row."""
    for call in CALL.finditer(code):
        _, level, event = first_arguments(code, call.end())
        if QUIET_LEVELS.fullmatch(level):
            continue
        for name in re.findall(r'"(\w+)"', event) or [event]:
            if name in INDIRECT:
                yield from re.findall(INDIRECT[name], code)
            else:
                yield name


def faults(code: str, findings_code: str) -> list[str]:
    logged = set(logged_events(code)) - INFO_EVENTS
    findings = {one or other for one, other in FINDING.findall(findings_code)} | {ENDS, PASSES}
    return [*(f"{event}: no row says how `doctor` tells of it" for event in logged - set(EVENTS)),
            *(f"{event}: nothing logs it" for event in set(EVENTS) - logged),
            *(f"{event}: there is no finding {name}" for event, names in EVENTS.items()
              for name in names.split() if name not in findings)]


def main() -> int:
    argparse.ArgumentParser(description=__doc__).parse_args()
    code, findings_code = read("node", "raft"), read("node/server", "client/findings")
    found = faults(code, findings_code)
    for planted in ('LOG_EVENT(log, LOG_LEVEL_WARN, "new", log_u64("a", 1));',
                    'log_event(log, fine ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR, "new");',
                    "log_write(log, level, name, NULL, 0);",
                    'replica_log(replica, 1, "new", ": text");',
                    'refuse_start(node, "new", st, why);'):
        if len(faults(f"{code} {planted}", findings_code)) == len(found):
            found.append(f"this check misses {planted}")
    kinds = list(EVENTS.values())
    print(*sorted(found), f"{len(kinds)} events: {kinds.count(ENDS)} end the process, "
          f"{kinds.count(PASSES)} pass, and the others have a finding", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
