//go:build ci || soak

package commands

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// httpCall is a request with what the answer must contain.
type httpCall struct {
	line    string // method and path
	header  string // NAME: VALUE, or empty
	body    string
	status  int
	says    string // in the body
	answers string // a header as in header; a value of * stands for any
}

func (c *httpCall) send(t *testing.T, url string) http.Header {
	t.Helper()
	method, path, _ := strings.Cut(c.line, " ")
	request, err := http.NewRequestWithContext(t.Context(), method, url+path, strings.NewReader(c.body))
	must.Succeed(t, err)
	if name, value, ok := strings.Cut(c.header, ": "); ok {
		request.Header.Set(name, value)
	}
	answer, err := http.DefaultClient.Do(request)
	must.Succeed(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	must.Succeed(t, err)
	name, value, _ := strings.Cut(c.answers, ": ")
	got := answer.Header.Get(name)
	if answer.StatusCode != c.status || !strings.Contains(string(body), c.says) ||
		(c.answers != "" && (got == "" || (value != "*" && got != value))) {
		t.Errorf("%s %s: %s, %v, %q; want %d with %q, and %s",
			c.line, c.header, answer.Status, answer.Header, body, c.status, c.says, c.answers)
	}
	return answer.Header
}

// TestHTTP calls every route, with success and with the errors that it has.
func TestHTTP(t *testing.T) {
	t.Parallel()
	url := harness.StartDev(t).HTTPAddress()
	const key = "/v1/tenants/default/keys/"
	for _, c := range []httpCall{
		{
			line:   "POST /v1/key-value",
			body:   `{"tenant_id":"default","key":"a","value":"text"}`,
			status: 200,
			says:   `"status":"success","key":"a","idempotency_key":"`,
		},
		{
			line:   "POST /v1/key-value",
			header: "Idempotency-Key: one",
			body:   `{"tenant_id":"default","key":"b","value":"1"}`,
			status: 200,
			says: `"idempotency_key":"one","vector_clock":{"coordinator-1":1},"replica_count":2,` +
				`"consistency":"quorum","is_duplicate":false`,
		},
		{
			line:   "POST /v1/key-value",
			header: "Idempotency-Key: one",
			body:   `{"tenant_id":"default","key":"b","value":"1"}`,
			status: 200,
			says:   `"is_duplicate":true`,
		},
		{
			line:   "POST /v1/key-value",
			header: "Idempotency-Key: one",
			body:   `{"tenant_id":"default","key":"b","value":"2"}`,
			status: 409,
			says:   `"error_code":"IDEMPOTENCY_KEY_CONFLICT"`,
		},
		{
			line:   "POST /v1/key-value",
			body:   `{"tenant_id":"default","value":"1"}`,
			status: 400,
			says: `"error_code":"INVALID_REQUEST","reason":"INVALID_REQUEST","message":"invalid request: ` +
				`key is empty`,
		},
		{line: "POST /v1/key-value", header: "X-Request-ID: r1", body: `{`, status: 400, says: `"request_id":"r1"`},
		{
			line:   "GET /v1/key-value?tenant_id=default&key=a",
			status: 200,
			says:   `{"status":"success","key":"a","value":"text","vector_clock":{"coordinator-1":1}}`,
		},
		{
			line:   "GET /v1/key-value?tenant_id=default&key=none",
			header: "X-Request-ID: r2",
			status: 404,
			says: `{"status":"error","error_code":"KEY_NOT_FOUND","reason":"KEY_NOT_FOUND","message":"key not ` +
				`found","request_id":"r2"}`,
		},
		{line: "GET /v1/key-value?tenant_id=none&key=a", status: 404, says: `"error_code":"TENANT_NOT_FOUND"`},

		{line: "PUT " + key + "a%2Fb%3F50%25", body: "\x00\xff", status: 204, answers: "Etag: *"},
		{
			line:    "GET " + key + "a%2Fb%3F50%25",
			status:  200,
			says:    "\x00\xff",
			answers: "Cache-Control: private, no-cache, no-transform",
		},
		{line: "GET /v1/key-value?tenant_id=default&key=a%2Fb%3F50%25", status: 400, says: "not text"},
		{line: "HEAD " + key + "a%2Fb%3F50%25", status: 200, answers: "Content-Length: 2"},
		{line: "PUT " + key + "user:42", header: "If-None-Match: *", body: "1", status: 204},
		{
			line: "PUT " + key + "user:42", header: "If-None-Match: *", body: "2", status: 412,
			says: `"error_code":"CONDITION_NOT_MET"`, answers: "Etag: *",
		},
		{line: "PUT " + key + "user:42?ttl=1h", header: "If-Match: *", body: "2", status: 204},
		{line: "PUT " + key + "user:42?ttl=soon", body: "2", status: 400, says: "ttl is not"},
		{line: "PUT " + key + "a?b", body: "2", status: 400, says: "unknown query parameter"},
		{line: "PUT " + key + "user:42", header: "If-Match: 1", body: "2", status: 400, says: "ETag"},
		{line: "GET " + key + "none", status: 404, says: "KEY_NOT_FOUND"},
		{line: "GET /v1/tenants/default/keys?prefix=user", status: 200, says: `{"keys":["user:42"],"ordered":true}`},
		{line: "GET /v1/tenants/default/keys?prefix=user&include_values=true", status: 200, says: `"values":["Mg=="]`},
		{line: "GET /v1/tenants/default/keys?page_size=1", status: 200, says: `"next_page_token":"`},
		{line: "GET /v1/tenants/none/watch", status: 404, says: "TENANT_NOT_FOUND"},
		{line: "HEAD /v1/tenants/default/watch", status: 200, answers: "Content-Type: text/event-stream"},
		{line: "DELETE " + key + "user:42", status: 204},
		{line: "DELETE " + key + "user:42", header: "If-Match: *", status: 412, says: "CONDITION_NOT_MET"},

		{
			line:   "POST /v1/tenants",
			body:   `{"tenant_id":"shop"}`,
			status: 201,
			says:   `"tenant_id":"shop","replication_factor":3,"created_at":`,
		},
		{line: "POST /v1/tenants", body: `{"tenant_id":"shop"}`, status: 409, says: "TENANT_EXISTS"},
		{line: "GET /v1/tenants/shop", status: 200, says: `"replication_factor":3`},
		{line: "GET /v1/tenants/none", status: 404, says: "TENANT_NOT_FOUND"},
		{
			line:   "PUT /v1/tenants/shop/replication-factor",
			body:   `{"replication_factor":2}`,
			status: 200,
			says:   `"old_replication_factor":3,"new_replication_factor":2,"migration_id":"`,
		},
		{
			line:   "PUT /v1/tenants/shop/replication-factor",
			body:   `{"replication_factor":20}`,
			status: 400,
			says:   "INVALID_REQUEST",
		},
		{line: "GET /v1/admin/storage-nodes", status: 200, says: `"node_id":"storage-3"`},
		{
			line:   "POST /v1/admin/storage-nodes",
			body:   `{"node_id":"storage-9","host":"127.0.0.1"}`,
			status: 400,
			says:   "port is 0",
		},
		{line: "DELETE /v1/admin/storage-nodes/none", status: 404, says: "NODE_NOT_FOUND"},
		{line: "DELETE /v1/admin/storage-nodes/storage-1", status: 412, says: "NODE_IN_USE"},
		{line: "GET /v1/admin/migrations/none", status: 404, says: "MIGRATION_NOT_FOUND"},
		{line: "GET /health", status: 200, says: "status"},
		{line: "GET /ready", status: 200, says: `"status":"ready"`},
		{line: "GET /openapi.json", status: 200, says: "/v1/tenants/{tenant}/keys/{key}"},
	} {
		c.send(t, url)
	}
	put := httpCall{line: "PUT " + key + "etag", body: "1", status: 204, answers: "Etag: *"}
	version := put.send(t, url).Get("Etag")
	for _, c := range []httpCall{
		{line: "GET " + key + "etag", header: "If-None-Match: " + version, status: 304, answers: "Etag: " + version},
		{line: "PUT " + key + "etag", header: "If-Match: " + version, body: "2", status: 204},
		{
			line:   "PUT " + key + "etag",
			header: "If-Match: " + version,
			body:   "3",
			status: 412,
			says:   "CONDITION_NOT_MET",
		},
		{line: "GET " + key + "etag", header: "If-None-Match: " + version, status: 200, says: "2"},
	} {
		c.send(t, url)
	}
}

// TestHTTPNeedsTokens checks that the HTTP API has the same access rules as gRPC.
func TestHTTPNeedsTokens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	token := func(args ...string) string {
		stdout, stderr, code := harness.RunCommand(t, nil, append([]string{"token", "-dev", dir}, args...)...)
		if code != 0 {
			t.Fatal(stderr)
		}
		return "Authorization: Bearer " + strings.TrimSpace(stdout)
	}
	admin := token("-role", "admin")
	shop := token("-tenant", "shop")
	p := harness.StartConfigured(t, "coordinator-1", t.TempDir(), `
storage {
  embedded = 3
}
http {
  listen = "127.0.0.1:0"
}
auth {
  jwt {
    key "dev" {
      algorithm = "EdDSA"
      file      = "`+dir+`/token.pem"
    }
  }
}`)
	url := "http://" + p.HTTP
	for _, c := range []httpCall{
		{line: "POST /v1/tenants", body: `{"tenant_id":"shop"}`, status: 401, says: `"error_code":"UNAUTHORIZED"`},
		{
			line:   "POST /v1/tenants",
			header: shop,
			body:   `{"tenant_id":"shop"}`,
			status: 403,
			says:   `"error_code":"FORBIDDEN"`,
		},
		{line: "POST /v1/tenants", header: admin, body: `{"tenant_id":"shop"}`, status: 201},
		{line: "PUT /v1/tenants/shop/keys/a", header: shop, body: "1", status: 204},
		{line: "PUT /v1/tenants/other/keys/a", header: shop, body: "1", status: 403, says: "FORBIDDEN"},
		{line: "GET /v1/tenants/other/watch", header: shop, status: 403, says: "FORBIDDEN"},
	} {
		c.send(t, url)
	}
	var document struct{ OpenAPI string }
	answer, err := http.Get(url + "/openapi.json")
	must.Succeed(t, err)
	defer answer.Body.Close()
	if err := json.NewDecoder(answer.Body).Decode(&document); err != nil || document.OpenAPI == "" {
		t.Errorf("the OpenAPI document: %v", err)
	}
}
