package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// CheckPostgresURL refuses a URL with which no connection can succeed, or whose TLS parameters would be ignored.
// The URL may have one host, several hosts separated by commas, or no host, as for a Unix socket.
//
// The error continues a sentence that begins with the setting's name. It quotes nothing of the URL, any part of which
// may be the password. Unlike the driver, CheckPostgresURL reads no files, which may exist only on another machine.
func CheckPostgresURL(s string) error {
	const form = "must have the form postgres://USER:PASSWORD@HOST:PORT/DATABASE"
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok || (scheme != "postgres" && scheme != "postgresql") {
		return errors.New(form)
	}

	for server := range strings.SplitSeq(postgresServers(s), ",") {
		host := server
		if colon := strings.LastIndexByte(server, ':'); colon > strings.LastIndexByte(server, ']') {
			host = server[:colon]
			if checkPort(server[colon+1:]) != nil {
				return errors.New(form + ", with a port between 1 and 65535")
			}
		}
		if !isPostgresHost(host) {
			return errors.New(form + ", with a DNS name or an IP address as the host")
		}
	}

	_, query, _ := strings.Cut(rest, "?")
	return checkPostgresParameters(query)
}

// postgresServers returns the part of a URL that has the hosts and their ports.
func postgresServers(address string) string {
	_, authority, _ := strings.Cut(address, "://")
	if end := strings.IndexAny(authority, "/?#"); end >= 0 {
		authority = authority[:end]
	}
	return authority[strings.LastIndexByte(authority, '@')+1:]
}

// hasSeveralPorts reports whether the driver finds a list of ports in a URL, which a single host would not match.
func hasSeveralPorts(address string) bool {
	return strings.Contains(cmp.Or(postgres.Parameters(address)["port"], postgresServers(address)), ",")
}

// isPostgresHost reports whether the host of a URL is empty, a name, an address, or the directory of a Unix socket.
func isPostgresHost(escaped string) bool {
	host, err := url.PathUnescape(escaped)
	switch {
	case err != nil:
		return false
	case host == "" || strings.HasPrefix(host, "/"):
		return true
	case strings.Contains(host, ":") && !strings.HasPrefix(host, "["):
		return false // Without brackets, the end of an IPv6 address would be taken for the port.
	}
	return check.Host(strings.Trim(host, "[]")) == nil
}

// postgresParameters has a check for each parameter that the driver interprets, and whose value can be impossible.
// The driver sends parameters that it does not know to the server, which refuses those that it does not know either.
var postgresParameters = map[string]func(string) error{
	"sslmode":              oneOf("disable", "allow", "prefer", "require", "verify-ca", "verify-full"),
	"sslnegotiation":       oneOf("postgres", "direct"),
	"sslsni":               oneOf("0", "1"),
	"channel_binding":      oneOf("disable", "prefer", "require"),
	"target_session_attrs": oneOf("any", "read-write", "read-only", "primary", "standby", "prefer-standby"),
	"connect_timeout":      checkSeconds,
	"host":                 eachOf(checkPostgresHost),
	"port":                 eachOf(checkPort),
}

// postgresTLSFiles are the other parameters that begin with "ssl".
var postgresTLSFiles = []string{"sslrootcert", "sslcert", "sslkey", "sslpassword"}

func checkPostgresParameters(query string) error {
	// A pair that this parser skips is the driver's to judge, because the two differ in characters such as ";".
	// But sslmode must not be skipped, or the connection could be weaker than the operator believes.
	for pair := range strings.SplitSeq(query, "&") {
		if _, err := url.ParseQuery(pair); err != nil && strings.HasPrefix(pair, "sslmode") {
			return errors.New("has an invalid sslmode; want its value without special characters")
		}
	}

	parameters, _ := url.ParseQuery(query)
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		values := slices.Compact(parameters[name])
		checkValue, known := postgresParameters[name]
		switch {
		case !known && strings.HasPrefix(strings.ToLower(name), "ssl") && !slices.Contains(postgresTLSFiles, name):
			return errors.New("has an unknown TLS parameter; want sslmode, sslrootcert, sslcert, sslkey," +
				" sslpassword, sslsni or sslnegotiation")
		case !known:
			continue
		case len(values) > 1:
			return fmt.Errorf("has %s with different values; want one", name)
		}
		if err := checkValue(values[0]); err != nil {
			return fmt.Errorf("has an invalid %s; %w", name, err)
		}
	}
	return nil
}

func checkPostgresHost(host string) error {
	if host != "" && !strings.HasPrefix(host, "/") && check.Host(host) != nil {
		return errors.New("want a DNS name, an IP address, or the directory of a socket")
	}
	return nil
}

func checkSeconds(s string) error {
	if _, err := strconv.ParseUint(s, 10, 31); err != nil {
		return errors.New("want a number of seconds")
	}
	return nil
}

// eachOf turns the check of one element into that of a comma-separated list.
func eachOf(checkElement func(string) error) func(string) error {
	return func(list string) error {
		for element := range strings.SplitSeq(list, ",") {
			if err := checkElement(element); err != nil {
				return err
			}
		}
		return nil
	}
}
