#compdef tenure
# What may follow on a command line that begins with `tenure`. Bash reads this file when it is first
# needed; zsh runs it as the body of the function _tenure.

# What may stand behind these words of a command. `=`: the option takes a value, and behind it how
# that is completed: by one of some words, or, as is an argument, by the path of a FILE or DIR.
_tenure_words()
{
    case $1 in
        # BEGIN generated from client/cli/command_table.c
        '' | help) echo take claim acquire withdraw renew \
            heartbeat release hold elect teardown renew-all \
            release-all purge owner describe leader list \
            count namespaces watch status doctor members \
            metrics run cluster access snapshot help --version ;;
        'take') echo --owner= --ttl= --wait= --permit= --meta= \
            --identity= --namespace= ;;
        'claim') echo --owner= --ttl= --wait= --permit= --destroy \
            --adopt --grace= --if-token= --meta= --identity= --stdin \
            --namespace= ;;
        'acquire') echo --owner= --ttl= --wait= --permit= --meta= \
            --identity= --namespace= ;;
        'withdraw') echo --owner= --namespace= ;;
        'renew') echo --owner= --ttl= --permit= --reestablish --if-token= \
            --meta= --identity= --stdin --namespace= ;;
        'heartbeat') echo --owner= --ttl= --if-token= --namespace= ;;
        'release') echo --owner= --if-token= --stdin --namespace= ;;
        'hold') echo --owner= --ttl= --wait= --limit= --weight= \
            --shared --fair --quiet --permit= --meta= --identity= \
            --namespace= ;;
        'elect') echo --owner= --ttl= --wait= --meta= --identity= \
            --namespace= ;;
        'teardown') echo --owner= --ttl= --wait= --meta= --identity= \
            --namespace= ;;
        'renew-all') echo --owner= --ttl= --set-version= --namespace= ;;
        'release-all') echo --owner= --namespace= ;;
        'purge') echo --dry-run --yes --namespace= ;;
        'owner') echo --stdin --stale --namespace= ;;
        'describe') echo --prefix= --why --stale --namespace= ;;
        'leader') echo --follow --namespace= ;;
        'list') echo --owner= --prefix= --state=own,del --after= --limit= \
            --stale --namespace= --all-namespaces ;;
        'count') echo --owner= --prefix= --state=own,del --stale --namespace= \
            --all-namespaces ;;
        'namespaces') echo --stale ;;
        'watch') echo --owner= --prefix= --from= --namespace= --all-namespaces ;;
        'status') echo --all --ready --voter --redundant --wait= ;;
        'doctor') echo ;;
        'members') echo ;;
        'metrics') echo ;;
        'run') echo --stop-grace= ;;
        'cluster' | 'help cluster') echo init secret members invite invites \
            revoke transfer remove replace leave settings \
            set rotate-keys rotate-authority recover dev ;;
        'cluster init') echo --voters=1,3,5 --ca-cert=FILE --ca-key=FILE --token-floor= ;;
        'cluster secret') echo FILE ;;
        'cluster members') echo ;;
        'cluster invite') echo --ttl= --uses= --ephemeral ;;
        'cluster invites') echo ;;
        'cluster revoke') echo ;;
        'cluster transfer') echo --dry-run ;;
        'cluster remove') echo --dry-run --force ;;
        'cluster replace') echo --dry-run ;;
        'cluster leave') echo --dry-run --yes ;;
        'cluster settings') echo ;;
        'cluster set') echo ;;
        'cluster rotate-keys') echo ;;
        'cluster rotate-authority') echo --new-root ;;
        'cluster recover') echo --data=DIR --token-floor= --wait-for-holders= --dry-run --force \
            --yes-i-know ;;
        'cluster dev') echo --dir=DIR --no-tls --redis --api --remote= \
            --stop ;;
        'access' | 'help access') echo grant revoke bind unbind token \
            remove mode quota show whoami ;;
        'access grant') echo --owner-prefix= ;;
        'access revoke') echo ;;
        'access bind') echo --uid= --gid= ;;
        'access unbind') echo --uid= --gid= ;;
        'access token') echo FILE --revoke= ;;
        'access remove') echo ;;
        'access mode') echo ;;
        'access quota') echo --leases= --remove ;;
        'access show') echo ;;
        'access whoami') echo ;;
        'snapshot' | 'help snapshot') echo save inspect restore ;;
        'snapshot save') echo FILE ;;
        'snapshot inspect') echo FILE ;;
        'snapshot restore') echo FILE --data=DIR --token-floor= --wait-for-holders= --keep-access-tokens ;;
        # END generated
        *) return 1 ;;
    esac
}

# The options of `tenured`, which are those of `tenure run`, in the notation of _tenure_words.
_tenure_node_options()
{
    tenured --help 2>/dev/null | sed -nE -e '/^  --inspect/q' -e 's/^  (--tls), (--no-tls)$/\1 \2/p' \
        -e 's/ PATH$/ FILE/' \
        -e 's/^  (--[a-z-]+)$/\1/p' -e 's/^  (--[a-z-]+) (FILE|DIR)$/\1=\2/p' \
        -e 's/^  (--[a-z-]+) [^ ]+$/\1=/p' | tr '\n' ' '
}

# What may stand behind these words of a command line, FILE or DIR first; COMMAND: another program.
_tenure_next()
{
    [ -z "${ZSH_VERSION-}" ] || emulate -L sh
    local common=' --socket=FILE --deadline= --json --help ' command='' option='' behind=''
    local next deeper word
    next="$(_tenure_words '')$common"
    for word; do
        if [ -n "$behind" ]; then
            behind=FILE
        elif [ -n "$option" ]; then
            option=
        elif [ "$word" = -- ]; then
            behind=COMMAND
        elif deeper=$(_tenure_words "$command$word"); then
            command="$command$word "
            next="$deeper$common"
            case $word in
                hold | elect | teardown) next=${next/ --json/} ;;
                run) next=" $(_tenure_words run) $(_tenure_node_options)--help " ;;
            esac
        else
            case " $next" in *" $word="*) option=$word ;; esac
        fi
    done
    if [ -n "$behind" ]; then
        case $command in 'hold ' | 'elect ' | 'teardown ' | 'run ') echo "$behind" ;; esac
        return
    fi
    if [ -n "$option" ]; then
        next=" $next"
        next=${next#*" $option="}
        echo "${next%% *}" | tr , ' '
        return
    fi
    for word in $next; do
        case " $* " in
            *" ${word%%=*} "*) ;; # no option may be given twice
            *) printf '%s ' "${word%%=*}" ;;
        esac
    done
}

# To bash `--ttl=30s` is three words.
_tenure_bash()
{
    local word current=${COMP_WORDS[COMP_CWORD]#=} before=() next
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        [ "$word" = = ] || before+=("$word")
    done
    next=$(_tenure_next "${before[@]}")
    case $current,$next in
        -*) ;;
        *,COMMAND) mapfile -t COMPREPLY < <(compgen -c -- "$current")
            return ;;
        *,FILE*) compopt -o filenames && mapfile -t COMPREPLY < <(compgen -f -- "$current")
            return ;;
        *,DIR*) compopt -o filenames && mapfile -t COMPREPLY < <(compgen -d -- "$current")
            return ;;
    esac
    mapfile -t COMPREPLY < <(compgen -W "${next#FILE}" -- "$current")
}

_tenure_zsh()
{
    local next
    local -a before=("${(@)words[2,CURRENT-1]}")
    if [[ $PREFIX == --*=* ]]; then
        before+=("${PREFIX%%=*}")
        compset -P '*='
    fi
    next=$(_tenure_next "${before[@]}")
    case $PREFIX,$next in
        -*) ;;
        *,COMMAND) _command_names -e && return ;;
        *,FILE*) _files && return ;;
        *,DIR*) _files -/ && return ;;
    esac
    compadd -- ${=next#FILE}
}

if [ -n "${ZSH_VERSION-}" ]; then
    _tenure_zsh
else
    complete -F _tenure_bash tenure
fi
