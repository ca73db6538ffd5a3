// Package web protects everything that is served over HTTP: the API, the console, health, metrics and profiles.
//
// A browser sends requests for any open page, even to addresses that only the browser's machine can reach. A browser
// never adds a bearer token unasked, so a listener that needs a token is safe. Any other listener rejects:
//
//   - Requests from a page of another origin. Browsers mark such requests.
//   - Requests for an unknown host name. The owner of a name can make the name resolve to this process (DNS
//     rebinding), and a page from that name then has the same origin. Nothing marks such a request.
package web

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// Policy says whom a listener serves. The zero Policy is the strictest.
type Policy struct {
	// Tokens means that every request needs a token, except for requests for public data.
	Tokens bool
	// Hosts are the names of the listener besides localhost and IP addresses. "*.example.com" stands
	// for all names that end in ".example.com".
	Hosts []string
	// Public lists the paths that everyone may read under any name, such as the health checks.
	Public []string
	// Page is a path without data to which other sites may link. Page may be empty.
	Page string
}

// Guard applies a Policy to the requests of a listener.
type Guard struct {
	Policy
	Protocol   rejections.Protocol
	Rejections *rejections.Counter // Rejections may be nil.
	// Reject sends the response to a rejected request.
	Reject func(http.ResponseWriter, *http.Request, *entry.Failure)
}

// Protect returns a handler that calls next for the requests that the policy allows. No response can run a script
// or appear in a frame, unless next sets another Content-Security-Policy.
func (g Guard) Protect(next http.Handler) http.Handler {
	origins := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Content-Security-Policy",
			"default-src 'none'; style-src 'unsafe-inline'; form-action 'none'; frame-ancestors 'none'")
		if g.Tokens || slices.Contains(g.Public, r.URL.Path) {
			next.ServeHTTP(w, r)
			return
		}
		// This header keeps other origins from loading responses as images or scripts. Guard.check cannot, because
		// browsers do not mark such requests as cross-origin at plain HTTP addresses other than loopback.
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		if err := g.check(r, origins); err != nil {
			if g.Rejections != nil {
				g.Rejections.Add(g.Protocol, rejections.CrossSite)
			}
			g.Reject(w, r, &entry.Failure{
				Code: entry.PermissionDenied, Reason: string(rejections.Forbidden),
				Message: "forbidden: " + err.Error(),
			})
			return
		}
		next.ServeHTTP(w, r)
	})
}

var errCrossOrigin = errors.New("a page of another origin has sent this request, and this address needs no token; " +
	"serve the page and the data from one origin")

func (p *Policy) check(r *http.Request, origins *http.CrossOriginProtection) error {
	if host := hostName(r.Host); !p.knows(host) {
		return fmt.Errorf("the host name %.100q is unknown, and this address needs no token; "+
			"use localhost or an IP address, or add the name to allowed_hosts (flag -allowed-hosts)", host)
	}
	if r.URL.Path == p.Page && r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Dest") == "document" {
		return nil
	}
	// Present the request as a POST: net/http's origin check passes every GET,
	// whose errors and timing reveal which keys exist.
	if origins.Check(&http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}) != nil {
		return errCrossOrigin
	}
	return nil
}

// hostName returns the name in a Host header, in lower case.
func hostName(header string) string {
	host, _, err := net.SplitHostPort(header)
	if err != nil {
		host = strings.Trim(header, "[]")
	}
	return strings.ToLower(host)
}

// knows reports whether a host name is safe from DNS rebinding.
// An empty name is safe, because browsers always send a name.
func (p *Policy) knows(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" || host == "" {
		return true
	}
	host = strings.TrimSuffix(host, ".")
	return slices.ContainsFunc(p.Hosts, func(allowed string) bool {
		allowed = strings.ToLower(allowed)
		return host == allowed || (strings.HasPrefix(allowed, "*.") && strings.HasSuffix(host, allowed[1:]))
	})
}
