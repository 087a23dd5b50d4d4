#!/bin/bash
# What TAB does behind `tenure`, in bash as readline asks for it, and in zsh where that is there.
# tests/client/test_manual.py says whether the words are the right ones.
# usage: test_completion.sh BUILD_DIRECTORY
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

fail() { echo "test_completion: $*" >&2; exit 1; }
# The words of a line, the last one as far as it was typed, then what must be offered.
offers() {
    local wanted=$1
    shift
    COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMPREPLY=()
    "$complete"
    [ "${COMPREPLY[*]}" = "$wanted" ] || fail "'$*': expected '$wanted', got '${COMPREPLY[*]}'"
}
compopt() { :; } # readline's, which is not there

cmake --install "$1" --prefix "$folder" --component tenure-doc >/dev/null
# shellcheck source=/dev/null
. "$folder/share/bash-completion/completions/tenure"
complete=$(complete -p tenure | sed 's/.*-F \([^ ]*\).*/\1/')

offers "claim cluster" tenure cl
offers "init invite invites" tenure cluster in
offers "save inspect restore --socket --deadline --json --help" tenure snapshot ""
offers "--ttl" tenure take box-1 --t
offers "--json" tenure take box-1 --ttl 30s --js
offers "--grace" tenure claim cluster --ttl = 30s --g
offers "" tenure take --ttl 30s --t
offers "list" tenure --socket /run/api.sock li
offers "own del" tenure list --state ""
offers "own del" tenure list --state =
offers "del" tenure list --state = d
offers "" tenure take --ttl ""
offers "" tenure list --no-such
touch "$folder/table 1" "$folder/table 2"
offers "$folder/table 1 $folder/table 2" tenure snapshot save "$folder/ta"
offers "$folder/share" tenure cluster dev 3 --dir "$folder/"
offers "--data" tenure snapshot restore "$folder/table 1" --da
offers "--wait --weight" tenure hold box-1 --w
offers "mapfile" tenure elect boss -- mapf
offers "mapfile" tenure run --data d -- mapf
offers "" tenure hold box-1 --j
offers "mapfile" tenure hold box-1 -- mapf
offers "$folder/table 1 $folder/table 2" tenure teardown box-1 -- rm -f "$folder/ta"
offers "" tenure take -- ""

if command -v zsh >/dev/null; then
    timeout 60 zsh -f "${0%/*}/complete.zsh" "$folder" >"$folder/tried" ||
        fail "zsh does not complete '$(tail -n 1 "$folder/tried")'"
else
    echo "there is no zsh to try"
fi
echo "completion: all as expected"
