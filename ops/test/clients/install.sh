#!/usr/bin/env bash
# Installs the clients and applications that the tests of this module run, on Debian 12, as root.
# With the argument "soak", it also installs the large ones and Redis's test suite.
# It needs npm and micromamba.
set -euo pipefail
cd "$(dirname "$0")"

tiers=(ci)
packages=(redis-server redis-tools python3-redis python3-flask-session python3-django-redis libredis-perl
	php-cli php-redis php-nrk-predis php-laravel-framework php-symfony-cache php-symfony-lock php-symfony-rate-limiter
	ruby ruby-redis ruby-activesupport ruby-rack-attack ruby-redis-rack)
if [ "${1:-}" = soak ]; then
	tiers+=(soak)
	packages+=(curl git openssl mediawiki php-sqlite3 prometheus-redis-exporter tcl)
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

# Only Debian's source package has Redis's tests. The sources and lists of apt are temporary copies.
suite="${XDG_CACHE_HOME:-$HOME/.cache}/pairdb-applications/redis-7.0.15"
if [ "${1:-}" = soak ] && [ ! -d "$suite" ]; then
	download=$(mktemp -d "$suite.XXXXXX")
	trap 'rm -rf "$download"' EXIT
	cd "$download"
	mkdir -p lists/partial
	apt-get update -q >/dev/null
	apt-get indextargets --format 'deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(REPO_URI) $(RELEASE) main' \
		'Origin: Debian' 'Codename: bookworm' 'Identifier: Packages' 'Component: main' | sort -u >sources.list
	apt=(apt-get -qq -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists"
		-o Dir::Cache="$PWD" -o APT::Sandbox::User=root)
	"${apt[@]}" update
	"${apt[@]}" source --download-only redis >/dev/null
	sha256sum --check --quiet <<<'4b1dc4ee6d622a09fff9c6777191209750fb5e5a725ef78ea012d6eef4c22982  redis_7.0.15.orig.tar.gz'
	tar xzf redis_7.0.15.orig.tar.gz --no-same-owner redis-7.0.15/tests
	mv redis-7.0.15 "$suite"
fi
