#!/bin/sh
# What an installed library shows: the functions that its installed headers declare, no other name,
# to C11 and C++ alike; and the soname that linked programs ask for.
# usage: check_library.sh PACKAGE HEADER...    PKG_CONFIG_PATH says where it is installed
set -eu
package=$1
shift
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

fail() { echo "check_library: $package: $*" >&2; exit 1; }

version=$(pkg-config --modversion "$package")
library=$(pkg-config --variable=libdir "$package")/lib$package.so
soname=$(readelf -d "$library" | sed -n 's/.*(SONAME).*\[\(.*\)\]/\1/p')
[ "$soname" = "lib$package.so.0.1" ] || fail "the soname of $version is $soname"

cd "$folder"
cflags=$(pkg-config --cflags "$package")
for header; do
    echo "#include <$header>" >header.c
    # shellcheck disable=SC2086 # words are wanted
    cc -std=c11 -Wall -Wextra -Wpedantic ${TENURE_WERROR:+-Werror} $cflags -fsyntax-only header.c ||
        fail "$header alone is not C11"
    cat header.c >>headers.c
done
# shellcheck disable=SC2086
cc -std=c11 $cflags -E -P headers.c | grep -o '\btenure_[a-z_]*(' | tr -d '(' | sort -u >declared
nm -D --defined-only --with-symbol-versions "$library" |
    awk '$2 != "A" {print $3}' | sort >shown # A: the version itself
sed 's/$/@@TENURE_0/' declared | sort | diff - shown ||
    fail "< is declared, > is shown"

# What they refer the reader to is there, too.
includedir=$(pkg-config --variable=includedir "$package")
for header; do
    for document in $(grep -o 'docs/[a-z]*\.md' "$includedir/$header"); do
        [ -e "$includedir/../share/doc/tenure/${document#docs/}" ] ||
            fail "$header refers to $document, which is not installed"
    done
done

# A name that C++ has mangled would be undefined under another one.
{ cat headers.c && echo 'const void *const all[] = {' &&
    sed 's/.*/reinterpret_cast<const void *>(\&&),/' declared &&
    echo '}; const void *const *use() { return all; }'; } >user.cc
for cxx in g++ clang++-22; do
    command -v "$cxx" >/dev/null || continue
    for standard in c++11 c++17; do
        # shellcheck disable=SC2086
        "$cxx" -std=$standard -Wall -Wextra -Wpedantic ${TENURE_WERROR:+-Werror} $cflags \
            -c user.cc -o user.o
        nm -u user.o | awk '$2 ~ /tenure/ {print $2}' | sort | diff declared - ||
            fail "< is declared, > is what $cxx looks for"
    done
done

# Ignoring whether a lease is held draws a warning, which a cast silences.
compiles() { # STATEMENT COMPILER [FLAGS...]
    printf '#include <tenure.h>\nvoid use(struct tenure_keeper *k) { %s; }\n' "$1" >use.c
    shift
    # shellcheck disable=SC2086
    "$@" -Werror=unused-result $cflags -c use.c 2>said
}
holds='tenure_keeper_holds(k, "ns", "key")'
for compiler in "cc -xc -std=c23" "clang-22 -xc -std=c23" "g++ -xc++ -std=c++17"; do
    $compiler -E /dev/null >/dev/null 2>&1 || continue # Debian 12's cc has no C23
    # shellcheck disable=SC2086
    compiles "(void)$holds" $compiler || fail "$compiler: $(cat said)"
    # shellcheck disable=SC2086
    ! compiles "$holds" $compiler || fail "$compiler lets a caller ignore tenure_keeper_holds"
done
