#!/bin/bash
# Kubernetes stops the voter when this ends, so it runs for as long as the quorum needs the voter.
export TENURE_NAMESPACE=tenure.stop TENURE_OWNER=$POD_NAME
exec >/dev/null

# A slow or full voter is no redundancy, but may stop itself if the others are well.
is_dispensable() {
    tenure status --ready --redundant && return
    facts=$(tenure status --all | grep -E '^(voters:|names_)' |
        grep -Ev '_(others_down|wall_clocks):' | sort | xargs)
    [[ $facts =~ ^names_(disk_slow|disk_full|behind):\ $POD_NAME\ voters:\ [35]$ ]]
}

# Two waiting voters may see the same redundancy, so only the holder of a lease may use it. The
# lease lasts until the others have noticed the stop. If the cluster cannot grant it, as with a
# full table, each voter waits for its own time on the wall clock, 5 s from those of the others.
has_turn() {
    tenure claim turn --ttl 20s ||
        { [ $? != 1 ] && sleep $((25 - (EPOCHSECONDS - ${POD_NAME: -1} * 5) % 25)); }
}

# A node that is no ready voter for much longer than an election is not part of a working quorum.
while tenure status --ready --voter --wait 15s; do
    is_dispensable && has_turn && is_dispensable && break
    sleep 1
done
