#!/bin/sh
# The examples do what they say: installed, compiled outside the tree with nothing but pkg-config,
# and run against a real node.
# usage: test_examples.sh BUILD_DIRECTORY C_COMPILER [FLAGS...]
set -eu
build=$1
cc=$2
shift 2
page=$(realpath "$(dirname "$0")/../../docs/c.md")
[ -x "$build/tenured" ] || { echo "test_examples: there is no $build/tenured"; exit 1; }
folder=$(mktemp -d "${TMPDIR:-/var/tmp}/tenure-examples-XXXXXX")
watch=
candidates=
stop_node() { "$build/tenure" cluster dev --stop --dir "$folder/nodes" >/dev/null 2>&1 || true; }
trap 'for pid in $watch $candidates; do kill "$pid" || true; done; stop_node; rm -rf "$folder"' EXIT

fail() { echo "test_examples: $*" >&2; exit 1; }
expect() { [ "$2" = "$3" ] || fail "$1: expected '$2', got '$3'"; }

cmake --install "$build" --prefix "$folder/prefix" --component libtenure >/dev/null
pc=$(find "$folder/prefix" -name tenure.pc)
export PKG_CONFIG_PATH="${pc%/*}" LD_LIBRARY_PATH="${pc%/pkgconfig/*}"
cd "$folder"
for name in elect keep semaphore stop storage watch; do
    # shellcheck disable=SC2046 # words are wanted
    "$cc" "$@" -std=c11 -Wall -Wextra -Wpedantic ${TENURE_WERROR:+-Werror} \
        "prefix/share/doc/tenure/examples/$name.c" -o "$name" $(pkg-config --cflags --libs tenure)
done
"$build/tenure" cluster dev 1 --dir nodes >/dev/null
export TENURE_SOCKET="$folder/nodes/1/api.sock" PATH="$build:$PATH"

# Prints a value of the line that `tenure owner KEY` prints.
owner_has() { tenure owner "$1" | sed -n "s/.* $2=\([^ ]*\).*/\1/p"; }
wait_for() { # LINE [FILE]: of keep
    tries=0
    until grep -q "$1" "${2:-kept}"; do
        tries=$((tries + 1))
        [ "$tries" -lt 150 ] || fail "nobody ever said '$1': $(cat "${2:-kept}")"
        sleep 0.2
    done
}

# The manual's first program, by the manual's command: it waits for its key, and releases it.
block() { awk -v start='```'"$1" 'on && $0 == "```" { exit } on; $0 == start { on = 1 }' "$page"; }
block c >lock.c
tenure claim report --owner other --ttl 2s >/dev/null
said=$(eval '"$cc" "$@" -std=c11 -Wall -Wextra -Wpedantic' "${TENURE_WERROR:+-Werror}" \
    "$(block sh | sed 's/^cc //')")
expect "c.md" "writing with fencing token" "${said% [1-9]*}"
expect "c.md releases its key" "" "$(owner_has report token)"

# The manual's C++ has no warnings. The library's compiler builds it, for the sanitizers' sake.
if command -v g++ >/dev/null; then
    block cpp >owner.cc
    # shellcheck disable=SC2046
    "$cc" "$@" -std=c++17 -Wall -Wextra -Wpedantic ${TENURE_WERROR:+-Werror} owner.cc -o owner \
        $(pkg-config --cflags --libs tenure) -lstdc++
    expect "owner.cc, a free key" nobody "$(./owner)"
    tenure claim report --owner other --ttl 5m >/dev/null
    expect "owner.cc" other "$(./owner)"
fi

# keep: a lease of 3 s is the same one after 5, until somebody takes it.
mkfifo requests
./keep box-1 <requests >kept 2>&1 &
keep=$!
exec 3>requests
wait_for '^box-1: ours, fencing token'
token=$(owner_has box-1 token)
sleep 5
echo one >&3
wait_for '^box-1: done: one'
expect "token after 5 s" "$token" "$(owner_has box-1 token)"
tenure take box-1 --owner gateway-b --ttl 5m >/dev/null
wait_for '^box-1: lost, connection closed'
echo two >&3
wait_for '^box-1: not ours: two'
exec 3>&-
wait "$keep" || fail "keep: exit $?, $(cat kept)"
expect "owner after keep" gateway-b "$(owner_has box-1 owner)"
echo one | ./keep box-4 >kept || fail "keep: exit $?, $(cat kept)"
expect "owner when keep has ended by itself" "" "$(owner_has box-4 owner)"

# stop: nobody gets the sandbox while a stop runs for longer than the TTL; then anybody may.
./stop box-2 'sleep 5; tenure claim box-2 --owner gateway-b >claimed; echo $? >>claimed' >stopped ||
    fail "stop: exit $?"
grep -q '^box-2 HELD' claimed && grep -qx 1 claimed || fail "claim in a stop: $(cat claimed)"
expect "stop" "box-2: stopped" "$(cat stopped)"
tenure claim box-2 --owner gateway-b --ttl 5m >/dev/null || fail "claim after the stop: exit $?"
./stop box-2 'touch touched' >stopped && fail "stopped what somebody uses"
expect "stop of another's" "box-2: left alone, HELD by gateway-b" "$(cat stopped)"
[ ! -e touched ] || fail "the command ran on another's sandbox"

# semaphore: of three that run inside each other, the third finds no room; afterwards there is.
./semaphore jobs 2 './semaphore jobs 2 "./semaphore jobs 2 true"' 2>said && fail "three got in"
expect "semaphore" 'the lock "jobs" has no room, or others wait ahead' "$(cat said)"
./semaphore jobs 1 true || fail "semaphore: exit $? when all have left"

# elect: the second candidate leads when the first resigns, and queues up again when it is deposed.
./elect boss first:80 >first 2>&1 &
first=$!
candidates=$first
wait_for '^leading with fencing token' first
./elect boss second:80 >second 2>&1 &
second=$!
candidates="$first $second"
wait_for '^the leader is at first:80' second
expect "leaders while the first leads" 0 "$(grep -c '^leading' second)"
kill "$first"
wait "$first" || fail "elect: exit $?, $(cat first)"
candidates=$second
wait_for '^leading with fencing token' second
tenure take boss --owner rival --meta third:80 --ttl 5m >/dev/null
wait_for '^no longer leading' second
wait_for '^the leader is at third:80' second
kill "$second"
wait "$second" || fail "elect: exit $? of a waiting candidate, $(cat second)"
candidates=
expect "owner after elect" rival "$(owner_has boss owner)"

# storage: the old owner's write is refused, by the tokens that the node has given.
./storage box-3 | sed 's/token [0-9]*:/token N:/' >stored
cat >wanted <<'END'
gateway-a writes with token N: stored
gateway-b writes with token N: stored
gateway-a writes with token N: refused, the token is old
stored: gateway-b
END
diff wanted stored || fail "storage said something else"
expect "owner after storage" gateway-b "$(owner_has box-3 owner)"

# watch: what there is, then what happens.
tenure claim see-1 --owner gateway-a --ttl 5m >/dev/null
./watch see- >seen 2>&1 &
watch=$!
wait_for '^see-1: gateway-a' seen
tenure take see-1 --owner gateway-b --ttl 5m >/dev/null
tenure release see-1 --owner gateway-b >/dev/null
wait_for '^see-1: nobody, released' seen
expect "watch" "all of them: see-1: gateway-a see-1: gateway-b see-1: nobody, released" \
    "$(tr '\n' ' ' <seen | sed 's/ $//')"
echo "examples: all as expected"
