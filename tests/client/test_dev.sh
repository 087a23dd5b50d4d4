#!/bin/sh
# `tenure cluster dev` with real nodes: three voters with TLS within 10 s; it starts again what does
# not run, keeps what was stored, touches no process that is not its own, stops.
# usage: test_dev.sh BUILD_DIRECTORY
set -eu
tenure=$1/tenure
[ -x "$1/tenured" ] || { echo "test_dev: there is no $1/tenured"; exit 1; }
folder=$(mktemp -d "${TMPDIR:-/var/tmp}/tenure-dev-XXXXXX")
dir=$folder/missing/parents//nodes/
trap '"$tenure" cluster dev --stop --dir "$dir" >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT

fail() { echo "test_dev: $*" >&2; exit 1; }
expect() { [ "$2" = "$3" ] || fail "$1: expected '$2', got '$3'"; }
pid_of() { cat "$dir/$1/pid"; }
http_of() {
    "$tenure" status --json --socket "$dir/$1/api.sock" |
        sed -n 's/.*"http_address": "\(127.0.0.1:[0-9]*\)".*/\1/p'
}
ms() { echo $(($(date +%s%N) / 1000000)); }

# Each node has proved to each other one who it is.
sealed() {
    for node in 1 2 3; do
        links=$("$tenure" cluster members --json --socket "$dir/$node/api.sock" |
            grep -o '"tls": true' | wc -l)
        [ "$links" = 3 ] || return 1
    done
}

began=$(ms)
"$tenure" cluster dev 3 --dir "$dir" >"$folder/out" 2>"$folder/err" ||
    fail "cluster dev 3: exit $?: $(cat "$folder/err")"
until sealed; do
    [ $(($(ms) - began)) -lt 10000 ] || fail "10 s, and not all links have TLS"
    sleep 0.1
done
took=$(($(ms) - began))
[ $took -lt 10000 ] || fail "three voters with TLS after $took ms"
started=$(grep -c "^node [1-3]: socket .*/api.sock address 127.0.0.1:[0-9]* pid" "$folder/out")
expect "the directory's mode" 700 "$(stat -c %a "$dir")"
expect "lines" 3 "$started"
if git init -q "$folder" 2>/dev/null; then
    added=$(git -C "$folder" ls-files --others --exclude-standard missing)
    expect "what git would add" "" "$added"
fi
expect "other lines" 3 "$(wc -l <"$folder/out")"
password=$(cat "$dir/1/password")
expect "the password's mode" 600 "$(stat -c %a "$dir/1/password")"
expect "dashboard" "dashboard: http://dev:$password@$(http_of 1)/" "$(cat "$folder/err")"
voters=$("$tenure" cluster members --socket "$dir/2/api.sock" | grep -c ' voter ')
expect "voters" 3 "$voters"
"$tenure" take box --owner gateway-a --ttl 5m --socket "$dir/3/api.sock" >/dev/null

# Again: nothing is started twice.
before="$(pid_of 1) $(pid_of 2) $(pid_of 3)"
"$tenure" cluster dev 3 --dir "$dir" >/dev/null || fail "again: exit $?"
expect "pids" "$before" "$(pid_of 1) $(pid_of 2) $(pid_of 3)"

"$tenure" cluster dev 3 --redis --dir "$dir" 2>"$folder/err" && fail "--redis for running nodes"
grep -q 'without a Redis port' "$folder/err" || fail "--redis: $(cat "$folder/err")"

# One that died is started, the others are left alone, and it has its address again.
address=$(cat "$dir/2/address")
http=$(http_of 2)
kill -9 "$(pid_of 2)"
"$tenure" cluster dev 3 --dir "$dir" >/dev/null || fail "one dead: exit $?"
expect "address" "$address" "$(cat "$dir/2/address")"
expect "HTTP address" "$http" "$(http_of 2)"
expect "pid of 1" "${before%% *}" "$(pid_of 1)"

# Asking for fewer nodes than the cluster has gets a warning, but only if one stays stopped.
"$tenure" cluster dev 2 --dir "$dir" >/dev/null 2>"$folder/err" || fail "fewer: exit $?"
grep -q quorum "$folder/err" && fail "fewer, all running: $(cat "$folder/err")"
kill -9 "$(pid_of 3)"
while grep -q tenured "/proc/$(pid_of 3)/cmdline" 2>/dev/null; do sleep 0.1; done
"$tenure" cluster dev 2 --dir "$dir" >/dev/null 2>"$folder/err" || fail "fewer: exit $?"
grep -q 'ask for 3 nodes' "$folder/err" || fail "fewer, one stopped: $(cat "$folder/err")"
"$tenure" cluster dev 3 --dir "$dir" >/dev/null 2>&1 || fail "all again: exit $?"

"$tenure" cluster dev --stop --dir "$dir" >"$folder/out" || fail "stop: exit $?"
expect "stop" "stopped 3 nodes" "$(cat "$folder/out")"
"$tenure" cluster dev --stop --dir "$dir" >"$folder/out" || fail "stop again: exit $?"
expect "stop again" "stopped 0 nodes" "$(cat "$folder/out")"

# A pid file that names somebody else: this shell is neither waited for nor ended.
echo $$ >"$dir/1/pid"
"$tenure" cluster dev --stop --dir "$dir" >"$folder/out" || fail "foreign pid: exit $?"
expect "foreign pid" "stopped 0 nodes" "$(cat "$folder/out")"

# Node 3 finds its HTTP port taken, here by node 1, and gets another.
cp "$dir/1/http-address" "$dir/3/http-address"
"$tenure" cluster dev 3 --redis --dir "$dir" >/dev/null 2>"$folder/err" ||
    fail "after a full stop: exit $?"
redis=$("$tenure" status --json --socket "$dir/1/api.sock" |
    sed -n 's/.*"redis_address": "\(127.0.0.1:[0-9]*\)".*/\1/p')
expect "Redis URL" "Redis locks: redis://default:$password@$redis/0" "$(tail -n 1 "$folder/err")"
kill -9 "$(pid_of 1)"
"$tenure" cluster dev 3 --redis --dir "$dir" --json >"$folder/out" || fail "--json: exit $?"
grep -q "\"redis_url\": \"redis://default:$password@$redis/0\"" "$folder/out" ||
    fail "$(cat "$folder/out")"
"$tenure" owner box --socket "$dir/1/api.sock" | grep -q 'owner=gateway-a' ||
    fail "the lease did not survive"

"$tenure" cluster dev 1 --dir "$folder/out/a/b" 2>"$folder/err" && fail "a file as a parent"
grep -q 'Not a directory' "$folder/err" || fail "a file as a parent: $(cat "$folder/err")"

# A path that no socket can have is told before anything is made.
long=$folder/$(printf '%0110d' 0)
"$tenure" cluster dev 1 --dir "$long" 2>"$folder/err" && fail "a long path was taken"
grep -q '107 bytes' "$folder/err" || fail "a long path: $(cat "$folder/err")"
# Such a path works where it is given as a short relative one, and can be stopped by either.
(mkdir -p "$long" && cd "$long" && "$tenure" cluster dev 1 --dir near) >"$folder/out" ||
    fail "a short path in a long directory"
stopped=$("$tenure" cluster dev --stop --dir "$long/near")
grep -q 'socket near/1/api.sock ' "$folder/out" || fail "$(cat "$folder/out")"
expect "a stop by the long path" "stopped 1 node" "$stopped"
echo "cluster dev: all as expected; three voters with TLS after $took ms"
