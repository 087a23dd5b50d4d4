# shellcheck shell=bash
# Bare Debian roots, made by debootstrap from this machine's own mirror. A root is kept for a month
# in the directory that TENURE_CACHE names, or /var/tmp/tenure-cache. The script that sources this
# file sets `suite`, defines `die`, and calls bare_root first.
# shellcheck disable=SC2154 # suite
cache=${TENURE_CACHE:-/var/tmp/tenure-cache}
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

# mirror [-security]: the address that this machine takes Debian's main archive or its security
# updates from, whichever format names it.
mirror() {
    # shellcheck source=/dev/null
    . /etc/os-release
    local line own=$VERSION_CODENAME${1:-}
    line=$(cat /etc/apt/sources.list.d/*.sources 2>/dev/null | awk -v suite="$own" '
        /^[ \t]*$/ { uri = "" }
        tolower($1) == "uris:" { uri = $2 }
        tolower($1) == "suites:" && uri {
            for (i = 2; i <= NF; i++) if ($i == suite) { print uri; exit }
        }
        ')
    [ -n "$line" ] || line=$(cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null |
        sed -n -E "s/^deb ([[][^]]*[]] )?([^ ]+) $own .*/\2/p" | head -n 1)
    echo "$line"
}

# Makes the tarball of a bare root unless a young one is there.
bare_root() {
    local tarball=$cache/$suite.tar uri work
    uri=$(mirror)
    [ -n "$uri" ] || die "this machine's sources name no mirror of Debian"
    mkdir -p "$cache"
    if [ -z "$(find "$tarball" -mtime -30 2>/dev/null)" ]; then
        echo "fresh: debootstrap $suite"
        work=$(mktemp -d "$cache/$suite.XXXXXX")
        # All suites share the script of sid, and an older debootstrap lacks the newer names.
        debootstrap --variant=minbase --include=sudo,git,ca-certificates --keyring="$keyring" \
            "$suite" "$work" "$uri" sid >"$cache/$suite.log" 2>&1 ||
            { tail -n 20 "$cache/$suite.log" >&2; rm -rf "$work"; die "debootstrap failed"; }
        rm -rf "$work"/var/cache/apt/archives/*.deb "$work"/var/lib/apt/lists/*
        tar -C "$work" -c --one-file-system -f "$tarball.new" .
        mv "$tarball.new" "$tarball"
        rm -rf "$work"
    fi
}

# add_source ROOT FORMAT ADDRESS SUITE...
add_source() {
    local apt=$1/etc/apt name
    if [ "$2" = deb822 ]; then
        printf '%s\n' "Types: deb" "URIs: $3" "Suites: ${*:4}" "Components: main" \
            "Signed-By: $keyring" "" >>"$apt/sources.list.d/debian.sources"
    else
        for name in "${@:4}"; do
            echo "deb [signed-by=$keyring] $3 $name main"
        done >>"$apt/sources.list"
    fi
}

# write_sources ROOT FORMAT: those of a new Debian. Debian 12 has clang 22 in its security updates.
write_sources() {
    local security
    rm -f "$1"/etc/apt/sources.list{,.d/*}
    add_source "$1" "$2" "$(mirror)" "$suite" "$suite-updates"
    security=$(mirror -security)
    if [[ -n $security && $suite != forky ]]; then
        add_source "$1" "$2" "$security" "$suite-security"
    fi
}

# The machine's way to its mirror: proxies, certificates, dates, names.
copy_network_settings() {
    local root=$1 file
    for file in /etc/apt/apt.conf.d/*.conf /etc/apt/apt.conf.d/*proxy* /etc/apt/apt.conf; do
        if [ -f "$file" ]; then
            cp "$file" "$root/etc/apt/apt.conf.d/"
        fi
    done
    if [ -d /etc/apt/auth.conf.d ]; then
        cp -r /etc/apt/auth.conf.d "$root/etc/apt/"
    fi
    apt-config dump Acquire::Check-Date Acquire::Check-Valid-Until \
        >"$root/etc/apt/apt.conf.d/90dates"
    cp -L /etc/resolv.conf /etc/hosts "$root/etc/"
    if compgen -G "/usr/local/share/ca-certificates/*.crt" >/dev/null; then
        cp /usr/local/share/ca-certificates/*.crt "$root/usr/local/share/ca-certificates/"
        chroot "$root" update-ca-certificates >/dev/null 2>&1 || :
    fi
}

# unpack_root ROOT FORMAT: replaces ROOT with a bare root whose apt reaches the mirror.
unpack_root() {
    local root=$1
    rm -rf "$root"
    mkdir -m 755 "$root"
    tar -C "$root" -x -f "$cache/$suite.tar"
    chmod 755 "$root"
    write_sources "$root" "$2"
    copy_network_settings "$root"
    echo 'APT::Get::Assume-Yes "true";' >"$root/etc/apt/apt.conf.d/90assume-yes"
}

# inside ROOT USER COMMAND: in namespaces of its own, which take mounts and processes with them.
inside() {
    local root=$1 user=$2 command=$3
    # shellcheck disable=SC2016 # expanded by the inner shell
    unshare --mount --pid --fork --kill-child bash -c '
        set -e
        mount --bind "$1" "$1" # `unshare --mount` needs / to be a mount point
        mount -t proc proc "$1/proc"
        mount --rbind /dev "$1/dev"
        mount --rbind /sys "$1/sys"
        exec chroot "$1" su - "$2" -w http_proxy,https_proxy,no_proxy -c "$3"
    ' inside "$root" "$user" "$command"
}
