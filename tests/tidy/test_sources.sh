#!/bin/bash
# How scripts/setup finds the address of the backports in sources of both formats: each case feeds
# it a file and compares what it would write.
set -uo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/../../scripts/setup"
set +e
failed=0

# expect NAME FUNCTION INPUT OUTPUT
expect() {
    local name=$1 function=$2 came
    echo "[ RUN      ] sources__$name"
    came=$(printf '%b' "$3" | "$function" bookworm bookworm-backports)
    if [ "$came" = "$(printf '%b' "$4")" ]; then
        echo "[       OK ] sources__$name"
    else
        echo "    expected $4"
        echo "    came     $came"
        echo "[  FAILED  ] sources__$name"
        failed=1
    fi
}

head='Types: deb\nSuites: bookworm-backports\nComponents: main\n'
main='Types: deb\nSuites: bookworm\nComponents: main\n'
expect deb822_keeps_address_and_key source_from_deb822 \
    "${main}URIs: http://a/debian\nSigned-By: /k\n" \
    "${head}URIs: http://a/debian\nSigned-By: /k"
expect deb822_suite_among_others source_from_deb822 \
    'Types: deb\nSuites: bookworm-updates bookworm\nComponents: contrib main\nURIs: http://a' \
    "${head}URIs: http://a"
expect deb822_first_fitting_stanza source_from_deb822 \
    "Types: deb\nURIs: http://s\nSuites: bookworm-security\n\n#\n${main}URIs: http://a\n\n$main" \
    "${head}URIs: http://a"
expect deb822_folded_fields source_from_deb822 \
    "${main}URIs: http://a\n http://b\nSigned-By:\n -----BEGIN\n .\n abc" \
    "${head}URIs: http://a\n http://b\nSigned-By:\n -----BEGIN\n .\n abc"
expect deb822_skips_disabled source_from_deb822 "${main}URIs: http://a\nEnabled: no\n" ''
expect deb822_skips_strangers source_from_deb822 \
    'Types: deb\nURIs: http://x\nSuites: nodistro\nComponents: main\n' ''
expect line_skips_comments_and_sources source_from_lines \
    '# deb http://c bookworm main\ndeb-src http://s bookworm main\ndeb http://a bookworm main x\n' \
    'deb http://a bookworm-backports main'
expect line_with_options source_from_lines \
    'deb [signed-by=/k arch=amd64] http://a/ bookworm contrib main\ndeb http://b bookworm main\n' \
    'deb [signed-by=/k arch=amd64] http://a/ bookworm-backports main'
expect line_skips_updates_and_tabs source_from_lines \
    'deb http://x bookworm-updates main\ndeb\tmirror+file:/m  bookworm\tmain\n' \
    'deb mirror+file:/m bookworm-backports main'
expect line_needs_main source_from_lines 'deb http://a bookworm contrib\n' ''
expect line_with_the_old_component_of_security source_from_lines \
    'deb http://a bookworm updates/main\n' 'deb http://a bookworm-backports main'
expect deb822_with_the_old_component_of_security source_from_deb822 \
    'Types: deb\nSuites: bookworm\nComponents: updates/main\nURIs: http://a' "${head}URIs: http://a"

# Runs copy_source where apt says that Debian's suite is in this input, by the name `oldstable`.
# shellcheck disable=SC2317 # called by expect
copy_of_alias() (
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    cat >"$work/own.list"
    apt-get() { echo "oldstable $work/own.list:2"; }
    copy_source "$1" "$2" "$work" && cat "$work/$2".*
)
expect apt_tells_debian_from_a_vendor copy_of_alias \
    'deb http://vendor bookworm main\ndeb http://a oldstable main\n' \
    'deb http://a bookworm-backports main'
exit "$failed"
