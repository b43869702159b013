#!/bin/bash
# The entry point of ringwise/dht:redis. It starts the server as the user `redis`, and runs any other command unchanged.
# Compose files that wrap the entry point of Redis's image call it by this name.
set -eu

case ${1-} in
    '' | -* | *.conf) set -- redis-server "$@" ;;
    redis-server | valkey-server) ;;
    *) exec "$@" ;;
esac

if [[ -d /bitnami && $# == 1 ]]; then
    echo "This service is written for Bitnami's image, so it would start without its data and password: set a command, such as" \
        "redis-server --dir /bitnami/redis/data --appendonly yes --requirepass PASSWORD" >&2
    exit 2
fi

# Valkey's image takes further arguments, such as a password, from this variable.
read -r -d '' -a extra <<<"${VALKEY_EXTRA_FLAGS-}" || true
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
