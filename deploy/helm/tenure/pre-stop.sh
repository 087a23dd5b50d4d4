#!/bin/bash
# Kubernetes stops the voter when this ends, so it runs for as long as the quorum needs the voter.
export TENURE_NAMESPACE=tenure.stop TENURE_OWNER=$POD_NAME
exec >/dev/null

# Two waiting voters may see the same redundancy, so only the holder of a lease may use it. The
# lease lasts until the others have noticed the stop.
has_turn() {
    tenure status --ready --redundant && tenure claim turn --ttl 20s &&
        tenure status --ready --redundant
}

# True if all running voters wait, and this one has the lowest number and has only just begun to.
# Neither a rolling update nor a drain deletes a pod while one with a higher number is waiting.
is_shutdown() {
    running=$(tenure cluster members | awk '/ voter / && !/ down / {print $2}' | sort)
    [[ $SECONDS -lt 60 && $(head -n 1 <<<"$running") == "$POD_NAME" ]] || return
    for pod in $running; do
        tenure owner "waiting/$pod" | grep "owner=$pod" || return
    done
}

# A node that is no ready voter for much longer than an election is not part of a working quorum.
while tenure status --ready --voter --wait 15s; do
    if has_turn || is_shutdown; then
        tenure release "waiting/$POD_NAME" --deadline 1s
        break
    fi
    tenure claim "waiting/$POD_NAME" --ttl 10s
    sleep 1
done
