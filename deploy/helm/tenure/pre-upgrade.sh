#!/bin/bash
# Fails, with the reason, if an upgrade would cost the quorum or change the number of voters.
#
#   pre-upgrade.sh STRATEGY HOST:PORT...    the HTTP ports of the new values' voters, in order
#
# READY_PODS is the number of voters that Kubernetes counts as ready, if Helm could look it up.
strategy=$1
shift

# get HOST:PORT PATH prints the reply or the error, and nothing after a timeout.
get() {
    timeout 5 bash -c "exec 3<>/dev/tcp/${1/://} &&
        printf 'GET $2 HTTP/1.0\r\n\r\n' >&3 && exec cat <&3" 2>&1
}

# A pod that is down refuses the connection or has no address. An upgrade may repair that, but
# not a dead host, which is unreachable.
state_of() {
    case $(LC_ALL=C get "$1" '/readyz?voter') in
    HTTP/1.?\ 200*) echo ready ;;
    HTTP/*) echo unready ;;
    '' | Terminated | *'No route'* | *unreachable*) echo unreachable ;;
    *) echo down ;;
    esac
}

metric() {
    echo "$metrics" | sed -n "s/^tenure_$1 //p"
}

# Sets `verdict`, and succeeds if it is so clear that a second look is needless.
examine() {
    local ready='' running='' unreachable=0 metrics=''
    for address; do
        state=$(state_of "$address")
        echo "$address is $state."
        case $state in
        ready) ready=$address ;;
        unready) running=${running:-$address} ;;
        unreachable) unreachable=$((unreachable + 1)) ;;
        esac
    done
    [ -z "$ready$running" ] || metrics=$(get "${ready:-$running}" /metrics)
    voters=$(metric voters)

    if [[ $voters -ge 3 && $voters -ne $# ]]; then # a cluster has fewer only while it is rebuilt
        verdict="Refused: the cluster has $voters voters, and that number cannot change to $#."
    elif [[ $unreachable -eq $# || (-z $ready && ${READY_PODS:-0} -gt 0) ]]; then
        verdict="Refused: no ready voter is reachable. Does a network policy or mesh block this Job?"
    elif [[ -z $ready ]]; then
        verdict="Allowed: no voter is ready, so there is no quorum to lose."
    elif [[ $strategy == OnDelete || $(metric redundancy_left) -gt 0 ]]; then
        verdict="Allowed: the upgrade stops no voter that the quorum needs."
        return 0
    elif [[ $state == down || $state == unready ]]; then
        verdict="Allowed: the last voter is $state, and Kubernetes replaces it before the others."
    else
        verdict="Refused: the cluster cannot lose a voter; 'tenure doctor' says why. If this upgrade"
        verdict+=" is the repair, set updateStrategy.type=OnDelete, and then delete the broken pod."
    fi
    return 1
}

# The first look may meet an election, or a network policy that does not know this pod yet.
examine "$@" || { sleep 5 && examine "$@"; }
echo "$verdict"
[[ $verdict == Allowed* ]] && exit
echo "Helm's --no-hooks skips this check once, and upgradeCheck=false turns it off."
exit 1
