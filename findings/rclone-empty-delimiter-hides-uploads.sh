#!/usr/bin/env bash
# `rclone serve s3` 1.73.3 lists no multipart uploads if the request has an empty delimiter.
#
# An empty delimiter should mean none, and minio-go sends one for a recursive listing. With
# one upload of p/x in progress, ?uploads&prefix=p/ lists it. With &delimiter= added, the response
# has only the common prefix p/, so a program that aborts old uploads finds none.
#
# Needs micromamba, curl and the network.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/rclone" -c conda-forge rclone=1.73.3 >/dev/null
mkdir -p "$dir/data/bucket"
"$dir/rclone/bin/rclone" serve s3 "$dir/data" --addr "unix://$dir/s3.sock" --config '' 2>/dev/null &
server=$!
while [ ! -S "$dir/s3.sock" ]; do kill -0 "$server"; sleep 0.1; done
send() { curl -fsS --noproxy '*' --unix-socket "$dir/s3.sock" -X "$1" "http://localhost/bucket$2"; }
count() { send GET "?uploads&prefix=p/$1" | grep -c '<Upload>' || true; }
send POST '/p/x?uploads' >/dev/null
got="no delimiter: $(count ''), slash: $(count '&delimiter=/'), empty: $(count '&delimiter=')"
want='no delimiter: 1, slash: 1, empty: 0'
echo "$got"
[ "$got" = "$want" ] || { echo "want: $want"; exit 1; }
