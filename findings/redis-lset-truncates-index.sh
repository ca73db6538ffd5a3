#!/usr/bin/env bash
# Redis 8.8.0 uses only the low 32 bits of the index of LSET in a short list.
#
# An index beyond the list should give "ERR index out of range". In the list a b c,
# LSET with the index 4294967297 replies OK and replaces b, although LINDEX finds nothing there.
#
# Needs micromamba and the network.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
"$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/redis.sock" --save '' --dir "$dir" >/dev/null &
server=$!
while [ ! -S "$dir/redis.sock" ]; do sleep 0.1; done
send() { "$dir/redis/bin/redis-cli" -s "$dir/redis.sock" --csv "$@"; }
send RPUSH list a b c >/dev/null
got="$(send LINDEX list 4294967297) $(send LSET list 4294967297 new) $(send LRANGE list 0 -1)"
want='NULL "OK" "a","new","c"'
echo "$got"
[ "$got" = "$want" ] || { echo "want: $want"; exit 1; }
