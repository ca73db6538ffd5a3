package web

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

func TestGuard(t *testing.T) {
	policy := Policy{Hosts: []string{"PairDB", "*.shop.svc"}, Public: []string{"/metrics"}, Page: "/"}
	const link = "Sec-Fetch-Site: cross-site|Sec-Fetch-Dest: document"
	for _, c := range []struct {
		request, host, headers string
		served                 bool
	}{
		{"PUT /data", "127.0.0.1:80", "", true},
		{"PUT /data", "LOCALHOST", "", true},
		{"PUT /data", "[::1]:80", "", true},
		{"PUT /data", "[::1]", "", true},
		{"PUT /data", "10.1.2.3", "", true},
		{"GET /data", "", "", true},
		{"GET /data", "pairdb:80", "", true},
		{"GET /data", "db.shop.svc.:80", "", true},
		{"GET /data", "db.myshop.svc", "", false},
		{"GET /data", "pairdb.site.example", "", false},
		{"GET /data", "localhost.site.example", "", false},
		{"GET /data", "127.0.0.1.site.example", "Sec-Fetch-Site: same-origin", false},
		{"GET /metrics", "site.example", "", true},

		// through a proxy
		{"POST /data", "localhost", "Sec-Fetch-Site: same-origin|Origin: http://localhost:8080", true},
		{"GET /data", "localhost", "Sec-Fetch-Site: none", true},
		{"POST /data", "10.1.2.3:80", "Origin: http://10.1.2.3:80", true},
		{"POST /data", "localhost", "Sec-Fetch-Site: cross-site", false},
		{"POST /data", "localhost", "Sec-Fetch-Site: same-site", false}, // another port
		{"GET /data", "localhost", "Sec-Fetch-Site: cross-site", false},
		{"POST /data", "10.1.2.3:80", "Origin: http://site.example", false},
		{"POST /data", "10.1.2.3:80", "Origin: null", false},

		{"GET /", "localhost", link, true},
		{"GET /", "site.example", link, false},
		{"GET /data", "localhost", link, false},
		{"GET /", "localhost", "Sec-Fetch-Site: cross-site|Sec-Fetch-Dest: iframe", false},
	} {
		for _, policy.Tokens = range []bool{false, true} {
			method, path, _ := strings.Cut(c.request, " ")
			r := httptest.NewRequest(method, path, nil)
			w := httptest.NewRecorder()
			r.Host = c.host
			for header := range strings.SplitSeq(c.headers, "|") {
				name, value, _ := strings.Cut(header, ": ")
				r.Header.Set(name, value)
			}
			served := false
			counter := new(rejections.Counter)
			Guard{
				policy, rejections.Ops, counter, RejectOperator,
			}.Protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true })).ServeHTTP(w, r)
			counted := counter.Of(rejections.Ops, rejections.CrossSite) == 1
			want := c.served || policy.Tokens
			if served != want || counted == want || (w.Code == http.StatusForbidden) == want {
				t.Errorf("%+v, with tokens: %v: served: %v, counted: %v, %d %s",
					c, policy.Tokens, served, counted, w.Code, w.Body)
			}
			h := w.Header()
			if h.Get("X-Content-Type-Options") != "nosniff" ||
				!strings.Contains(h.Get("Content-Security-Policy"), "frame-ancestors 'none'") {
				t.Errorf("%+v: %v", c, h)
			}
		}
	}
}
