#!/bin/sh
# libtenure as a user meets it: installed into a folder of its own, found by pkg-config and CMake,
# linked from C (shared and static) and read by C++; it shows what its headers declare.
# usage: test_libtenure.sh BUILD_DIRECTORY C_COMPILER [FLAGS...]
set -eu
build=$1
cc=$2
shift 2
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

fail() { echo "test_libtenure: $*" >&2; exit 1; }

cmake --install "$build" --prefix "$folder" --component libtenure >/dev/null
library=$(find "$folder" -name 'libtenure.so')
archive=$(find "$folder" -name 'libtenure.a')
pc=$(find "$folder" -name 'tenure.pc')
[ -n "$library" ] && [ -n "$archive" ] && [ -n "$pc" ] || fail "something was not installed"

export PKG_CONFIG_PATH="${pc%/*}"
"${0%/*}/check_library.sh" tenure tenure.h tenure_admin.h
strange=$(nm -g --defined-only "$archive" | awk 'NF == 3 {print $3}' |
    grep -v -E '^(tenure_|___?(asan|odr_asan|tsan|ubsan))' || true)
[ -z "$strange" ] || fail "the static library shows: $strange"

cat > "$folder/user.c" <<'END'
#include <stdio.h>
#include <tenure.h>
#include <tenure_admin.h>
/* Names of ours that a user may have, too. */
int buf_init(void);
int buf_init(void) { return 7; }
const char *status_name(void);
const char *status_name(void) { return "the user's"; }
int main(void)
{
    struct tenure_options options = {.socket = "/nowhere/api.sock", .deadline_ms = 50};
    struct tenure_client *client = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE) return 1;
    enum tenure_error error = tenure_members(client, NULL, &reply, &failure);
    printf("%s %s\n", tenure_error_name(error), failure.message);
    tenure_client_destroy(client);
    return error == TENURE_ERROR_UNAVAILABLE && buf_init() == 7 ? 0 : 1;
}
END
flags() { pkg-config "$@" tenure; }
# shellcheck disable=SC2046 # words are wanted
"$cc" "$@" -Wall ${TENURE_WERROR:+-Werror} $(flags --cflags) "$folder/user.c" \
    -o "$folder/shared" $(flags --libs)
LD_LIBRARY_PATH="${library%/*}" "$folder/shared" || fail "the shared library does not work"
# This takes the shared OpenSSL, so it needs neither zlib nor zstd, which may not be installed.
# shellcheck disable=SC2046
"$cc" "$@" -Wall ${TENURE_WERROR:+-Werror} $(flags --cflags) "$folder/user.c" \
    -o "$folder/static" "$archive" \
    $(flags --static --libs-only-l | sed -E 's/-l(tenure|z|zstd)\b//g')
"$folder/static" || fail "the static library does not work"

cat > "$folder/CMakeLists.txt" <<'END'
cmake_minimum_required(VERSION 3.13)
project(user C)
find_package(tenure 9 QUIET)
if(tenure_FOUND)
    message(FATAL_ERROR "found a version that there is not")
endif()
find_package(tenure 0.1 REQUIRED)
foreach(kind IN ITEMS tenure tenure-static)
    add_executable(with-${kind} user.c)
    target_link_libraries(with-${kind} PRIVATE tenure::${kind})
endforeach()
END
{
    cmake -S "$folder" -B "$folder/build" -DCMAKE_PREFIX_PATH="$folder" -DCMAKE_C_COMPILER="$cc" \
        -DCMAKE_C_FLAGS="$*" && cmake --build "$folder/build"
} >"$folder/log" 2>&1 || fail "find_package(tenure): $(cat "$folder/log")"
"$folder/build/with-tenure" && "$folder/build/with-tenure-static" ||
    fail "what CMake has linked does not work"
echo "libtenure: shared, static and headers work"
