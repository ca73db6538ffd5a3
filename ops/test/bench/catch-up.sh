#!/usr/bin/env bash
# Measures how long a storage node needs to catch up. Three combined processes hold KEYS keys. One is away for AWAY
# seconds at RATE writes a second, and another is killed and restarted halfway. The database must be empty.
# usage: catch-up.sh PROGRAM POSTGRES_URL
set -euo pipefail
program=$(realpath "$1") keys=${KEYS:-1000000} away=${AWAY:-300} rate=${RATE:-1000}
net=127.$((RANDOM % 200 + 20)).$((RANDOM % 250)) work=$(mktemp -d) pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null; wait 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"
printf 'node_id = "auto"\nidempotency "cluster" {}\nmetadata "postgres" {\nurl = "%s"\nmax_connections = 15\n}\n' \
	"$2" >c.hcl
for i in 1 2 3; do echo "storage_node \"n$i\" { address = \"$net.$i:7000\" }" >>c.hcl; done
export COORDINATOR_ADDR=$net.1:7001,$net.2:7001

start() {
	"$program" -config c.hcl -storage-node "n$1" -data "data$1" -memory 2GiB \
		-listen "$net.$1:7001" -ops-listen "$net.$1:7002" 2>>log &
	pids[$1]=$!
}
crash() { kill -9 "${pids[$1]}" && wait "${pids[$1]}" 2>/dev/null || true; }
behind() {
	curl -s --noproxy '*' "http://$net.[1-2]:7002/metrics" |
		awk '/^coordinator_(hints_pending|dirty_ranges)\{/ { sum += $2 } END { exit sum == 0 }'
}
ticks() { for pid in "${pids[@]}"; do cat "/proc/$pid/stat"; done | awk '{ sum += $14 + $15 } END { print sum }'; }

for i in 1 2 3; do start $i; done
until "$program" tenant create default >/dev/null 2>&1; do sleep 1; done
awk -v n="$keys" \
	'BEGIN { for (i = 0; i < n; i++) printf "{\"key\":\"k%d\",\"value_base64\":\"%0132d\"}\n", i, i }' >keys
"$program" load keys 2>&1 | tail -n 1
while behind; do sleep 1; done

crash 3
"$program" bench -mix write -keys "$keys" -rate "$rate" -duration "${away}s" -keep -pipeline &
load=$!
sleep $((away / 2))
crash 2
start 2
wait $load || true # Writes fail while two nodes are down.

start 3
began=$SECONDS before=$(ticks)
while behind; do sleep 0.25; done
echo "caught up after $((SECONDS - began)) s, and $((($(ticks) - before) / $(getconf CLK_TCK))) s of CPU time"
"$program" repair # A node that has caught up needs no repair.
