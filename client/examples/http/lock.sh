#!/bin/bash
# A lock and an election through Tenure's JSON API, with curl and jq on Linux.
#
#   export TENURE_HTTP=https://localhost:7421 TENURE_TOKEN_FILE=app.token CURL_CA_BUNDLE=app.token
#   lock.sh lock KEY COMMAND... | campaign KEY ADDRESS COMMAND... | observe KEY
#
# The command gets the fencing token as TENURE_TOKEN.
# It outlives a kill -9 of this script: `tenure hold` does better.
set -u
case ${1-} in
    lock | campaign | observe) ;;
    -h | --help) sed -n '1d; /^#/!q; s/^# \{0,1\}//p' "$0"; exit ;;
    *) echo "usage: lock KEY CMD... | campaign KEY ADDRESS CMD... | observe KEY" >&2 && exit 2 ;;
esac
ttl_ms=5000 worker='' token='' index=0 roots=''
read -r secret <"$TENURE_TOKEN_FILE"
# curl reads its CA file for each call, so it gets a copy that outlasts a replacement of the file.
[ -f "${CURL_CA_BUNDLE-}" ] && roots=$(mktemp) && grep -v tenure_ "$CURL_CA_BUNDLE" >"$roots"

quote() { jq -n --arg text "$1" '$text'; }
now_ms() { read -r up _ </proc/uptime && echo $((10#${up/./} * 10)); }

# printf is built in, so the secret is on no command line.
send() {
    curl -sS ${roots:+--cacert "$roots"} \
        -H @<(printf 'Authorization: Bearer %s\n' "${secret%$'\r'}") "$@"
}

# call VERB SECONDS MEMBERS sets $reply and $status, which is 000 if no answer came. It sends the
# index of the last reply, so that a request that arrives late cannot undo a later one.
call() {
    reply=$(send "$TENURE_HTTP/v1/$1" --max-time "$2" --write-out '%{http_code}' \
        --json "{$3, \"index\": \"$index\"}")
    status=${reply: -3} reply=${reply%???}
    [[ $reply =~ \"index\":\"([0-9]+) ]] && index=${BASH_REMATCH[1]}
}

renew() { call renew 1 "$lease, \"if_token\": \"$token\", \"ttl_ms\": $ttl_ms"; }

# The work ends first. The release names the token, so that it cannot end a later lease.
finish() {
    [ -z "$worker" ] || { kill -KILL -- "-$worker" "$worker"; wait "$worker"; } 2>/dev/null
    while [ -n "$token" ]; do
        call release 5 "$lease, \"if_token\": \"$token\""
        [[ $reply == *'"OVERTAKEN"'* ]] || break # by a renewal whose reply was lost
    done
    worker='' token=''
}
trap 'finish; rm -f "$roots"' EXIT

# hold KEY META COMMAND... returns the command's exit code, or 75 if the lease was lost.
hold() {
    local ask code=75
    lease="\"key\": $(quote "$1"), \"owner\": \"$HOSTNAME:$(</proc/sys/kernel/random/uuid)\""
    ask="\"meta\": $(quote "$2"), \"wait_ms\": 30000, \"stay\": true"
    while [ -z "$token" ]; do
        sent=$(now_ms) # a lease counts from before its request
        call acquire 40 "$lease, $ask, \"ttl_ms\": $ttl_ms"
        case $status in
            200) token=$(jq -r '.outcomes[0].token' <<<"$reply") ;;
            000 | 409 | 50[234] | 520) sleep 0.2 ;; # an acquire may be repeated
            *) echo "$reply" >&2 && exit 2 ;;
        esac
    done
    deadline=$((sent + $(jq '.waited_ms // 0' <<<"$reply") + ttl_ms * 99 / 100))
    # One round takes up to 1.5 s, so the work is stopped when less than 2 s are left.
    while (($(now_ms) + 2000 < deadline)); do
        if [ -z "$worker" ]; then
            TENURE_TOKEN=$token setsid "${@:3}" &
            worker=$!
        elif ! kill -0 "$worker" 2>/dev/null; then
            wait "$worker"
            code=$?
            renew # only the cluster knows of a take since the last renewal
            [ "$status" = 409 ] && code=75
            break
        fi
        sleep 0.5
        sent=$(now_ms)
        renew
        [ "$status" = 200 ] && deadline=$((sent + ttl_ms * 99 / 100))
        [ "$status" = 409 ] && break # only this is a "no"; after an error the deadline decides
    done
    finish
    return "$code"
}

# leaders KEY prints the leaders of one stream. It lasts a minute at most, in case its node hangs.
leaders() {
    send -fN --max-time 60 --get "$TENURE_HTTP/v1/observe" --data-urlencode "key=$1" |
        sed -un 's/^data: //p' |
        jq --unbuffered -r 'select(.leases) | "leader \(.leases[0].meta // "")"'
}

case ${1-} in
    lock) hold "$2" "" "${@:3}" ;;
    campaign) while hold "${@:2}"; code=$?; ((code == 75)); do :; done; exit "$code" ;;
    observe)
        last='' # a new stream begins with the present leader, who may be no news
        while sleep 0.2; do
            while IFS= read -r line; do
                [ "$line" = "$last" ] || printf '%s\n' "$line"
                last=$line
            done < <(leaders "$2")
        done ;;
esac
