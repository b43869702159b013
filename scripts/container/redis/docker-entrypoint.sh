#!/bin/bash
# The entry point of ringwise/dht:redis. It starts the server as the user `redis`, and runs any other command unchanged.
# Compose files that wrap the entry point of Redis's image call it by this name.
set -eu

case ${1-} in
    '' | -* | *.conf) set -- redis-server "$@" ;;
    redis-server | valkey-server) ;;
    *) exec "$@" ;;
esac

refuse() {
    echo "$1 is for Bitnami's image, and the server would start without its data or settings: set a command, such as" \
        "redis-server --dir /bitnami/redis/data --appendonly yes --requirepass PASSWORD" >&2
    exit 2
}

# Logs the effect $1 of the first of the other arguments that names a variable with a value. The value may be a secret.
report() {
    local name
    for name in "${@:2}"; do
        if [[ -n ${!name-} ]]; then
            echo "$name applies, although Redis's image ignores it: $1" >&2
            return
        fi
    done
}

# The images of Bitnami and Redis Stack take their settings from variables and fixed paths, unless the service has its own command.
flags=${VALKEY_EXTRA_FLAGS-}
if (($# == 1)); then
    for path in /bitnami /opt/bitnami; do
        [[ ! -d $path ]] || refuse $path
    done
    for name in {REDIS,VALKEY}_{ACLFILE,ALLOW_REMOTE_CONNECTIONS,DATA_DIR,DISABLE_COMMANDS,REPLICATION_MODE,TLS_ENABLED}; do
        case $name=${!name-} in
            "$name=" | *_CONNECTIONS=yes | *_MODE=master | *_MODE=primary | *_ENABLED=no | *_ENABLED=false) ;;
            *) refuse "$name" ;;
        esac
    done
    [[ ! -f /redis-stack.conf ]] || set -- "$@" /redis-stack.conf
    password=${REDIS_PASSWORD:-${VALKEY_PASSWORD-}}
    password_file=${REDIS_PASSWORD_FILE:-${VALKEY_PASSWORD_FILE-}}
    if [[ -n $password_file ]]; then
        password=$(<"$password_file")
        : "${password:?$password_file is empty}"
    fi
    [[ -z $password ]] || set -- "$@" --requirepass "$password"
    report "clients and health checks must send this password" {REDIS,VALKEY}_PASSWORD_FILE {REDIS,VALKEY}_PASSWORD
    for name in REDIS_ARGS REDIS_EXTRA_FLAGS; do
        report "its words are options of the server" $name
    done
    flags+=" ${REDIS_ARGS-} ${REDIS_EXTRA_FLAGS-}"
fi
read -r -d '' -a extra <<<"$flags" || true
set -- "$@" "${extra[@]}"

# The server keeps the container's user if that is not root, or if `cap_drop` forbids a change.
as_redis=(setpriv --reuid redis --regid redis --clear-groups --no-new-privs)
if ((EUID != 0)) || [[ -n ${SKIP_DROP_PRIVS-} ]] || ! "${as_redis[@]}" true 2>/dev/null; then
    exec "$@"
fi

# Some files cannot change their owner, such as a configuration that is mounted read-only. The server reports those that it cannot use.
if [[ -z ${SKIP_FIX_PERMS-} && $PWD != / ]]; then
    find . -xdev ! -user redis -execdir chown --no-dereference redis {} + 2>/dev/null || true
fi
exec "${as_redis[@]}" "$@"
