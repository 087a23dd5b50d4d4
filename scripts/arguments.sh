# shellcheck shell=bash
# A script sources this before it does anything: `. arguments.sh PATTERN "$@"`.
# For -h or --help, it prints the script's header and exits. It refuses arguments that, joined by
# spaces, do not match the regular expression PATTERN.
if [[ ${2:-} = -h || ${2:-} = --help ]]; then
    sed -n '1d; /^#/!q; s/^# \{0,1\}//p' "$0"
    exit
elif [[ ! ${*:2} =~ ^($1)$ ]]; then
    echo "$0: ${2+"does not take \`${*:2}\`; "}see --help for its arguments" >&2
    exit 2
fi
