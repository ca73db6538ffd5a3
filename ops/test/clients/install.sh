#!/usr/bin/env bash
# Installs the clients and applications that the tests of this module run, on Debian 12, as root.
# With the argument "soak", it also installs the large ones. It needs npm and micromamba.
set -euo pipefail
cd "$(dirname "$0")"

tiers=(ci)
packages=(redis-server redis-tools python3-redis python3-flask-session python3-django-redis libredis-perl
	php-cli php-redis php-nrk-predis php-laravel-framework php-symfony-cache php-symfony-lock php-symfony-rate-limiter
	ruby ruby-redis ruby-activesupport ruby-rack-attack ruby-redis-rack)
if [ "${1:-}" = soak ]; then
	tiers+=(soak)
	packages+=(curl git openssl mediawiki php-sqlite3 prometheus-redis-exporter)
fi

if ! dpkg -s "${packages[@]}" >/dev/null 2>&1; then
	apt-get update -q >/dev/null
	DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${packages[@]}" >/dev/null
fi
if [ ! applications/node_modules/.package-lock.json -nt applications/package-lock.json ]; then
	npm ci --prefix applications --ignore-scripts --no-audit --no-fund >/dev/null
fi
for tier in "${tiers[@]}"; do
	prefix="${XDG_CACHE_HOME:-$HOME/.cache}/pairdb-applications/$tier"
	if ! cmp -s "applications/$tier.yml" "$prefix/installed.yml"; then
		rm -rf "$prefix"
		micromamba create -y -q -p "$prefix" -f "applications/$tier.yml" >/dev/null
		cp "applications/$tier.yml" "$prefix/installed.yml"
	fi
done
if [ "${1:-}" = soak ]; then
	GOBIN="$prefix/bin" go install github.com/envoyproxy/ratelimit/src/service_cmd@v1.4.1-0.20260122083618-3fb702589d36
fi
