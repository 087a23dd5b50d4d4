#!/bin/sh
# libtenure-node as a user meets it: installed into a folder of its own, found by pkg-config and
# CMake, read by C++; it shows what its headers declare, and its example does what it says.
# usage: test_embedding.sh BUILD_DIRECTORY C_COMPILER [FLAGS...]
set -eu
build=$1
cc=$2
shift 2
folder=$(mktemp -d "${TMPDIR:-/var/tmp}/tenure-embedding-XXXXXX")
pids=
trap 'kill -9 $pids 2>/dev/null || true; wait; rm -rf "$folder"' EXIT

fail() { echo "test_embedding: $*" >&2; exit 1; }
expect() { [ "$2" = "$3" ] || fail "$1: expected '$2', got '$3'"; }

# usage: start PROGRAM DIRECTORY SANDBOX [NODE OPTIONS]
start() {
    mkdir -p "$2"
    : >"$2/out"
    "$@" >>"$2/out" 2>&1 &
    pids="$pids $!"
}

# usage: await DIRECTORY PATTERN
await() {
    for _ in $(seq 300); do
        grep "$2" "$1/out" && return
        sleep 0.1
    done
    fail "$1 does not print '$2': $(cat "$1/out")"
}

# usage: stop_all EXIT_CODE
stop_all() {
    for pid in $pids; do kill "$pid"; done
    for pid in $pids; do
        wait "$pid" && code=0 || code=$?
        expect "the exit code after SIGTERM" "$1" "$code"
    done
    pids=
}

addresses=$(cd "${0%/*}/../cluster/support" && ../../../scripts/python -Bc \
    'import harness; print(",".join(f"127.0.0.1:{harness.free_port()}" for _ in range(3)))')

for component in libtenure libtenure-node; do
    cmake --install "$build" --prefix "$folder/prefix" --component "$component" >/dev/null
done
library=$(find "$folder/prefix" -name 'libtenure-node.so')
pc=$(find "$folder/prefix" -name 'tenure-node.pc')
example=$(find "$folder/prefix" -name 'embed.c')
gateway=${example%/*}/gateway
[ -n "$library" ] && [ -n "$pc" ] && [ -n "$example" ] || fail "something was not installed"

export PKG_CONFIG_PATH="${pc%/*}"
"${0%/*}/../client/check_library.sh" tenure-node tenure.h tenure_admin.h tenure_node.h
export LD_LIBRARY_PATH="${library%/*}"
cd "$folder"
# shellcheck disable=SC2046 # words are wanted
"$cc" "$@" -std=c11 -Wall -Wextra -Wpedantic ${TENURE_WERROR:+-Werror} "$example" -o embed \
    $(pkg-config --cflags --libs tenure-node)
# shellcheck disable=SC2046 # -O2 finds more to warn of
"$cc" "$@" -O2 -std=c11 -Wall -Wextra -Wpedantic ${TENURE_WERROR:+-Werror} "$gateway"/*.c \
    -o gateway -pthread $(pkg-config --cflags --libs tenure-node)

# Without bootstrap options it makes no cluster.
start ./embed alone box-1 --listen 127.0.0.1:0
await alone '^waiting for a cluster' >/dev/null
"$build/tenure" doctor --socket alone/tenure.sock | grep -q no_cluster || fail "it has a cluster"
stop_all 1
./embed alone box-1 --no-such-option 2>log && fail "a bad option was accepted"
grep -q no-such-option log || fail "a bad option: $(cat log)"

"$build/tenure" cluster secret secret >/dev/null 2>&1
for n in 1 2 3; do
    start ./embed gateway-$n box-1 --advertise "$(echo "$addresses" | cut -d, -f$n)" \
        --join "$addresses" --bootstrap-expect 3 --bootstrap-secret-file secret
done
expect "three copies" "box-1: GRANTED box-1: HELD box-1: HELD" \
    "$(for n in 1 2 3; do await gateway-$n '^box-1'; done | sort | xargs)"
"$build/tenure" take box-1 --socket gateway-1/tenure.sock >/dev/null
await "$(dirname "$(grep -l GRANTED gateway-*/out)")" '^box-1: LOST' >/dev/null
stop_all 0

# With a full pipe as standard error, three copies serve, and one exits when its node has left.
mkfifo full
exec 3<>full
dd if=/dev/zero of=full oflag=nonblock bs=4096 2>/dev/null && fail "the pipe does not fill"
embed_blocked() { exec ./embed "$@" 2>&3; }
for n in 1 2 3; do
    others=$pids
    start embed_blocked blocked-$n box-1 --advertise "$(echo "$addresses" | cut -d, -f$n)" \
        --join "$addresses" --bootstrap-expect 3 --bootstrap-secret-file secret
done
third=$!
for n in 1 2 3; do await blocked-$n '^box-1' >/dev/null; done
"$build/tenure" cluster leave --yes --socket blocked-3/tenure.sock >/dev/null
timeout 30 tail --pid "$third" -f /dev/null || fail "on_end waits for standard error"
pids=$others
"$build/tenure" take box-3 --socket blocked-1/tenure.sock >/dev/null
stop_all 0

cat > CMakeLists.txt <<END
cmake_minimum_required(VERSION 3.13)
project(user C)
find_package(tenure-node 0.1 REQUIRED)
add_executable(with-cmake $example)
target_link_libraries(with-cmake PRIVATE tenure::node)
END
{
    cmake -S . -B build -DCMAKE_PREFIX_PATH="$folder/prefix" -DCMAKE_C_COMPILER="$cc" \
        -DCMAKE_C_FLAGS="$*" && cmake --build build
} >log 2>&1 || fail "find_package(tenure-node): $(cat log)"
{
    cmake -S "$gateway" -B own -DCMAKE_PREFIX_PATH="$folder/prefix" -DCMAKE_C_COMPILER="$cc" \
        -DCMAKE_C_FLAGS="$* -Wall -Wextra ${TENURE_WERROR:+-Werror}" && cmake --build own
} >log 2>&1 || fail "the gateway's own CMakeLists.txt: $(cat log)"
for program in ./gateway own/gateway; do
    "$program" 2>&1 | grep -q '^gateway: usage' || fail "$program does not print its usage"
done
for outcome in GRANTED HELD; do # the second process finds the lease of the first
    start build/with-cmake alone box-2 --advertise "${addresses%%,*}" --join "${addresses%%,*}" \
        --bootstrap-expect 1 --bootstrap-secret-file secret
    expect "a cluster of one, linked by CMake" "box-2: $outcome" "$(await alone '^box-2')"
    stop_all 0
done
echo "libtenure-node: library, header and example work"
