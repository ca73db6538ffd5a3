package goclient

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	httpapi "github.com/pairdb/coordinator/rpc/http"
)

// httpServer is the HTTP API of a real engine, with a tenant of its own.
type httpServer struct {
	t               *testing.T
	address, tenant string
}

func serveHTTP(t *testing.T) *httpServer {
	t.Helper()
	front := newFrontend(plain{coordinators[0]}, entry.Options{})
	alive := func(http.ResponseWriter, *http.Request) {}
	server, err := httpapi.New(httpapi.Options{Gate: front.Gate, Admin: front.Admin, Live: alive, Ready: alive})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		ctx := context.Background()
		if err := errors.Join(front.Gate.Traffic.Drain(ctx), server.Stop(ctx), <-served); err != nil {
			t.Error(err)
		}
	})
	return &httpServer{t, l.Addr().String(), newTenant(t)}
}

// send sends a request as it is written, because clients normalise paths and headers. In line and
// body, TENANT stands for the tenant. It checks the form of every error.
func (s *httpServer) send(line, body string, headers ...string) (*http.Response, string) {
	s.t.Helper()
	body = strings.ReplaceAll(body, "TENANT", s.tenant)
	return s.sendRaw(line, body, append(headers, fmt.Sprint("Content-Length: ", len(body))), false)
}

func (s *httpServer) sendRaw(line, body string, headers []string, breakOff bool) (*http.Response, string) {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.address)
	if err != nil {
		s.t.Fatal(err)
	}
	defer conn.Close()
	_, err = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\n%s\r\n\r\n%s",
		strings.ReplaceAll(line, "TENANT", s.tenant), strings.Join(headers, "\r\n"), body)
	if err == nil && breakOff {
		err = conn.(*net.TCPConn).CloseWrite()
	}
	if err := errors.Join(err, conn.SetReadDeadline(time.Now().Add(time.Minute))); err != nil {
		s.t.Fatal(err)
	}
	method, _, _ := strings.Cut(line, " ")
	response, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: method})
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	if !strings.Contains(response.Header.Get("Cache-Control"), "no-transform") {
		s.t.Errorf("%s: proxies may transform the response: %v", line, response.Header)
	}
	if response.StatusCode >= 400 && method != http.MethodHead {
		var e map[string]any
		lacks := func(field string) bool { return e[field] == nil || e[field] == "" }
		err := json.Unmarshal(text, &e)
		if err != nil || e["status"] != "error" || lacks("error_code") || lacks("reason") || lacks("message") ||
			lacks("request_id") ||
			(method != http.MethodGet && line != httpBatchRead && e["outcome"] != "not_applied") {
			s.t.Errorf("%s %q: the error is incomplete: %s", line, headers, text)
		}
	}
	return response, string(text)
}

// value returns the value of a key, or "absent".
func (s *httpServer) value(key string) string {
	s.t.Helper()
	found, err := coordinators[0].Locks.Read(s.t.Context(), coord.Free{},
		coord.ReadRequest{Tenant: s.tenant, Key: key})
	if errors.Is(err, coord.ErrKeyNotFound) {
		return "absent"
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return string(found.Value)
}

const httpKeys = " /v1/tenants/TENANT/keys/"

func TestHTTPSafeguards(t *testing.T) {
	t.Run("key in the path", func(t *testing.T) { checkHTTPSafeguards(t, strings.NewReplacer()) })
	t.Run("key in the query", func(t *testing.T) {
		checkHTTPSafeguards(t, strings.NewReplacer("/keys/k?", "/keys/?key=k&", "/keys/k", "/keys/?key=k"))
	})
}

func checkHTTPSafeguards(t *testing.T, form *strings.Replacer) {
	s := serveHTTP(t)
	const put, remove, get = "PUT" + httpKeys + "k", "DELETE" + httpKeys + "k", "GET" + httpKeys + "k"
	const post, date = "POST /v1/key-value", "Sat, 01 Jan 2000 00:00:00 GMT"
	const fields = `{"tenant_id":"TENANT","key":"k","value":"new"`
	for _, c := range []struct {
		line, headers string // lines are separated by |, and "V" is the current ETag
		body          string
		absent        bool // the key before the request; otherwise it is "old"
		status        int
	}{
		{line: put, headers: `If-Match: "V"`, status: 204},
		{line: put, headers: `If-Match: "a,b" , "V"`, status: 204},
		{line: put, headers: `If-Match: "a"|If-Match: "V"`, status: 204},
		{line: put, headers: `If-Match: "a", "b"`, status: 412},
		{line: put, headers: `If-Match: W/"V"`, status: 412},
		{line: put, headers: `If-Match: *`, status: 204},
		{line: put, headers: `If-Match: *`, absent: true, status: 412},
		{line: put, headers: `If-Match: "V"`, absent: true, status: 412},
		{line: put, headers: `If-Match:`, status: 400},
		{line: put, headers: `If-Match: ""`, status: 400},
		{line: put, headers: `If-Match: ,`, status: 400},
		{line: put, headers: `If-Match: "V`, status: 400},
		{line: put, headers: `If-Match: "V" "a"`, status: 400},
		{line: put, headers: `If-None-Match: *`, status: 412},
		{line: put, headers: `If-None-Match: *`, absent: true, status: 204},
		{line: put, headers: `If-None-Match: "a"|If-None-Match: W/"V"`, status: 412},
		{line: put, headers: `If-None-Match: "a"`, status: 204},
		{line: put, headers: `If-None-Match:`, status: 400},
		{line: put, headers: `If-None-Match: ""`, status: 400},
		{line: put, headers: `If-Match: *|If-None-Match: "V"`, status: 412},
		{line: put, headers: `If-Unmodified-Since: ` + date, status: 400},
		{line: put, headers: `If-Match: "V"|If-Unmodified-Since: ` + date, status: 204},
		{line: put, headers: `Content-Range: bytes 3-5/6`, status: 400},
		{line: put, headers: `Range: bytes=3-`, status: 400},
		{line: put, headers: `Content-Encoding: gzip`, status: 415},
		{line: put, headers: `Content-Encoding: identity`, status: 204},
		{line: put, headers: `Content-MD5: Iq9kXRhZy1ym2gxITx836g==`, status: 204},
		{line: put, headers: `Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==`, status: 400},
		{line: put, headers: `Content-Digest: sha-256=:EVB6Di9eadXfpApiob17buV+a82FxnybhDGzb/8hxDc=:`, status: 204},
		{line: put, headers: `Content-Digest: sha-256=:AAAA:`, status: 400},
		{line: put, headers: `Content-Digest: crc32c=:AAAA:`, status: 400},
		{line: put, headers: `Idempotency-Key:`, status: 400},
		{line: put, headers: `Idempotency-Key: a|Idempotency-Key: b`, status: 400},
		{line: put + "?ttl=1h&consistency=", status: 204},
		{line: put + "?ttl=", status: 400},
		{line: put + "?ttl=0s", status: 400},
		{line: put + "?ttl=2500000h", status: 400},
		{line: put + "?ttl=1h&ttl=2h", status: 400},
		{line: put + "?ttl=%zz", status: 400},
		{line: put + "?a;b", status: 400},
		{line: put + "?b", status: 400},
		{line: put + "?keep_ttl=true", status: 204},
		{line: put + "?keep_ttl=", status: 400},
		{line: put + "?keep_ttl=perhaps", status: 400},
		{line: put + "?keep_ttl=true&ttl=1h", status: 400},
		{line: put + "?expires_at_ms=4000000000000&ttl=1h", status: 400},
		{line: put + "?expires_at_ms=4000000000000&keep_ttl=true", status: 400},
		{line: put + "?expires_at_ms=-1", status: 400},
		{line: put + "?key=k", status: 400},
		{line: put, headers: `PairDB-Timeout-Ms: 9223372036854775807`, status: 204},
		{line: put, headers: `PairDB-Timeout-Ms: 50000|PairDB-Timeout-Ms: 60000`, status: 400},
		{line: put, headers: `PairDB-Timeout-Ms:`, status: 400},

		{line: remove, headers: `If-Match: "a", "V"`, status: 204},
		{line: remove, headers: `If-Match: "a"`, status: 412},
		{line: remove, headers: `If-Match:`, status: 400},
		{line: remove + "?keep_ttl=true", status: 400},
		{line: get + "?key=", status: 400},
		{line: remove, headers: `If-None-Match: *`, status: 412},
		{line: remove, headers: `If-None-Match: *`, absent: true, status: 204},
		{line: remove, headers: `If-None-Match: W/"V"`, status: 412},
		{line: remove, headers: `If-None-Match: "a"`, status: 204},

		{line: get, headers: `If-None-Match: W/"V"`, status: 304},
		{line: get, headers: `If-None-Match: "a", "V"`, status: 304},
		{line: get, headers: `If-None-Match: *`, status: 304},
		{line: get, headers: `If-None-Match: *`, absent: true, status: 404},
		{line: get, headers: `If-None-Match: "a"|If-Modified-Since: ` + date, status: 200},
		{line: get, headers: `If-Match: "V"|Range: bytes=1-`, status: 200},
		{line: get, headers: `If-Match: "a"`, status: 412},
		{line: "HEAD" + httpKeys + "k", headers: `If-None-Match: "V"`, status: 304},
		{
			line:    "GET /v1/tenants/TENANT/keys?prefix=&page_size=&page_token=&include_values=",
			headers: `If-None-Match: "a"`,
			status:  200,
		},

		{line: post, body: fields + `,"comment":"unknown","ttl":null}`, status: 200},
		{line: post, body: fields + `,"condition":{"absent":true}}`, status: 400},
		{line: post, body: fields + `,"ifVersion":""}`, status: 400},
		{line: post, body: fields + `,"ttl_seconds":1}`, status: 400},
		{line: post, body: strings.Replace(fields, "new", "\xff", 1) + "}", status: 400},
		{line: post, body: fields + "}", headers: `Idempotency-Key:`, status: 400},
		{line: post, body: fields + "}", headers: `If-None-Match: *`, status: 400},
		{line: "POST" + httpKeys + "k", status: 405},
		{line: "PUT /v1/tenant/TENANT/keys/k", status: 404},
	} {
		response, _ := s.send(put, "old")
		etag := response.Header.Get("ETag")
		want := "old"
		if c.absent {
			s.send(remove, "")
			want = "absent"
		}
		if strings.HasPrefix(c.line, "PUT") {
			c.body = "new"
		}
		headers := strings.FieldsFunc(strings.ReplaceAll(c.headers, `"V"`, etag), func(r rune) bool { return r == '|' })
		response, text := s.send(form.Replace(c.line), c.body, headers...)
		switch {
		case c.status < 300 && c.line == remove:
			want = "absent"
		case c.status < 300 && c.body != "":
			want = "new"
		}
		if got := s.value("k"); response.StatusCode != c.status || got != want {
			t.Errorf("%s %s %s: %s %s, and the value is %s; want %d and %s",
				c.line, c.headers, c.body, response.Status, text, got, c.status, want)
		}
		if (c.status == 304 || c.status == 412) && !c.absent &&
			(response.Header.Get("ETag") != etag || `"`+response.Header.Get("PairDB-Version")+`"` != etag) {
			t.Errorf("%s %s: the response lacks the version %s: %v", c.line, c.headers, etag, response.Header)
		}
	}
}

// The routes come from the OpenAPI document, so that a new one is tested, too.
func TestHTTPRoutesIgnoreNoSafeguard(t *testing.T) {
	s := serveHTTP(t)
	_, text := s.send("GET /openapi.json", "")
	var document struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal([]byte(text), &document); err != nil {
		t.Fatal(err)
	}
	for path, method := range map[string]string{
		"/health": "get", "/ready": "get", "/v1/tenants/{tenant}/keys/{key}": "head",
	} {
		if document.Paths[path][method] == nil {
			t.Errorf("the document lacks %s %s", method, path)
		}
	}
	names := strings.NewReplacer("{tenant}", "TENANT", "{key}", "k", "{name}", "n", "{id}", "none")
	for path, methods := range document.Paths {
		for method := range methods {
			if !strings.HasPrefix(path, "/v1/") || method == "head" {
				continue
			}
			headers := []string{
				"If-Match:", "If-Match: unquoted", "Content-Range: bytes 0-1/3",
				"If-Unmodified-Since: Sat, 01 Jan 2000 00:00:00 GMT",
			}
			if method != "get" {
				headers = append(headers, "If-None-Match:", "Idempotency-Key:", "Content-Encoding: gzip")
			}
			for _, header := range headers {
				name, _, _ := strings.Cut(header, ":")
				response, text := s.send(strings.ToUpper(method)+" "+names.Replace(path), "", header)
				if response.StatusCode < 400 || !strings.Contains(text, name) {
					t.Errorf("%s %s with %s: %s %s", method, path, header, response.Status, text)
				}
			}
		}
	}
}

func TestHTTPKeyIsTheRestOfThePath(t *testing.T) {
	s := serveHTTP(t)
	for _, path := range []string{
		"a/b", "a//b", "a/../b", "a/./b", "a/", "/a", "/", "%2F", ".", "..", "a%2Fb", "a%252Fb", "50%25", "a%3Fb",
		"user:42", "ä/x", "a+b", "x/keys/y",
	} {
		key, err := url.PathUnescape(path)
		if err != nil {
			t.Fatal(err)
		}
		response, text := s.send("PUT"+httpKeys+path, path)
		if response.StatusCode != http.StatusNoContent || s.value(key) != path {
			t.Errorf("PUT %s: %s %s, and the key %q has %q", path, response.Status, text, key, s.value(key))
		}
		if _, text := s.send("GET"+httpKeys+path, ""); text != path {
			t.Errorf("GET %s: %s", path, text)
		}
		if _, text := s.send("GET"+httpKeys+"?key="+url.QueryEscape(key), ""); text != path {
			t.Errorf("GET %q by the query: %s", key, text)
		}
	}
	for _, rest := range []string{"", "?key=", "?key", "?name=k", "k?", "?key=%ff"} {
		if response, text := s.send("PUT"+httpKeys+rest, "v"); response.StatusCode != http.StatusBadRequest {
			t.Errorf("PUT %q: %s %s", rest, response.Status, text)
		}
	}
}

// expect sends a request, and checks the status and a part of the response's body.
func (s *httpServer) expect(status int, part, line, body string, headers ...string) http.Header {
	s.t.Helper()
	response, text := s.send(line, body, headers...)
	if response.StatusCode != status || !strings.Contains(text, part) {
		s.t.Errorf("%s %q: %s %.1000s, want %d with %s", line, headers, response.Status, text, status, part)
	}
	return response.Header
}

func TestHTTPLeaseNameInTheQuery(t *testing.T) {
	s := serveHTTP(t)
	const leases = " /v1/tenants/TENANT/leases/"
	s.expect(200, `"holder":"a"`, "POST"+leases+"?name=..", `{"holder":"a"}`)
	s.expect(200, `"name":"..","held":true`, "GET"+leases+"..", "")
	s.expect(200, `"name":"..","held":true`, "GET"+leases+"?name=..", "")
	s.expect(412, `"retry_after_ms":`, "POST"+leases+"?name=..", `{"holder":"b"}`)
	s.expect(412, `"reason":"LEASE_HELD"`, "PUT"+leases+"?name=..", `{"holder":"b","fencing_token":"1"}`)
	s.expect(400, "in the path and in the query", "POST"+leases+"x?name=..", "")
	s.expect(400, "unknown query parameter", "POST"+leases+"?key=x", "")
}

func TestHTTPRejectsBadTimeouts(t *testing.T) {
	s := serveHTTP(t)
	for _, value := range []string{"0", "-1", "1.5", "5s", "99999999999999999999"} {
		s.expect(400, "PairDB-Timeout-Ms", "PUT"+httpKeys+"k", "v", "PairDB-Timeout-Ms: "+value)
	}
}

func TestHTTPExpiryAndDuplicates(t *testing.T) {
	s := serveHTTP(t)
	for _, c := range [][2]string{
		{"?expires_at_ms=4000000000000", "4000000000000"}, {"?keep_ttl=true", "4000000000000"}, {"", ""},
	} {
		s.expect(204, "", "PUT"+httpKeys+"k"+c[0], "v")
		if got := s.expect(200, "v", "GET"+httpKeys+"k", "").Get("PairDB-Expires-At-Ms"); got != c[1] {
			t.Errorf("after PUT %s, the expiry is %q, want %q", c[0], got, c[1])
		}
	}
	for i, line := range []string{
		"PUT" + httpKeys + "k", "PUT" + httpKeys + "k?keep_ttl=true", "DELETE" + httpKeys + "k",
	} {
		for _, want := range []string{"", "true"} {
			got := s.expect(204, "", line, "", fmt.Sprint("Idempotency-Key: ", i)).Get("PairDB-Duplicate")
			if got != want {
				t.Errorf("%s: PairDB-Duplicate is %q, want %q", line, got, want)
			}
		}
	}
}

func TestHTTPNamesTheFailedStep(t *testing.T) {
	s := serveHTTP(t)
	const line, failing = "POST /v1/tenants/TENANT/transactions", `{"kind":"KIND_INCREMENT","key":"n","delta":-1,` +
		`"min":0}`
	for step, body := range []string{
		`{"then":[` + failing + `]}`, `{"then":[{"kind":"KIND_WRITE","key":"k"},` + failing + `]}`,
	} {
		key := fmt.Sprint("Idempotency-Key: ", step)
		s.expect(412, fmt.Sprintf(`"step":%d}`, step), line, body)
		s.expect(412, fmt.Sprintf(`"step":%d}`, step), line, body, key)
		s.expect(412, fmt.Sprintf(`"step":%d,"is_duplicate":true}`, step), line, body, key)
	}
}

func TestHTTPValuesOfAllSizes(t *testing.T) {
	s := serveHTTP(t)
	for _, size := range []int{0, 1, 100_000} {
		value := strings.Repeat("v", size)
		written, _ := s.send("PUT"+httpKeys+"k", value)
		read, text := s.send("GET"+httpKeys+"k", "")
		head, _ := s.send("HEAD"+httpKeys+"k", "")
		if written.StatusCode != http.StatusNoContent || read.StatusCode != http.StatusOK || text != value ||
			head.ContentLength != int64(size) {
			t.Errorf("%d bytes: PUT %s, GET %s with %d bytes, HEAD with %d",
				size, written.Status, read.Status, len(text), head.ContentLength)
		}
		for _, r := range []*http.Response{written, read, head} {
			if `"`+r.Header.Get("PairDB-Version")+`"` != written.Header.Get("ETag") {
				t.Errorf("%s: %v", r.Request.Method, r.Header)
			}
		}
	}
}

func TestHTTPBrokenUploadIsTheClientsFault(t *testing.T) {
	s := serveHTTP(t)
	for header, body := range map[string]string{
		"Content-Length: 10": "half", "Transfer-Encoding: chunked": "4\r\nhalf\r\n",
	} {
		response, text := s.sendRaw("PUT"+httpKeys+"k", body, []string{header}, true)
		if response.StatusCode != http.StatusBadRequest || s.value("k") != "absent" {
			t.Errorf("%s: %s %s", header, response.Status, text)
		}
	}
}
