package goclient

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

const httpBatchRead, httpBatchWrite = "POST /v1/tenants/TENANT/batch/read", "POST /v1/tenants/TENANT/batch/write"

// batch sends a batch, and returns each result as text. An error is reduced to its reason and outcome,
// a version to "V", and the time of a write to "T".
func (s *httpServer) batch(line, body string) (results []string) {
	s.t.Helper()
	var response struct{ Results []map[string]any }
	_, text := s.send(line, body)
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&response); err != nil || response.Results == nil {
		s.t.Fatalf("%s: %v: %.1000s", line, err, text)
	}
	for _, r := range response.Results {
		if e, failed := r["error"].(map[string]any); failed {
			r["error"] = []any{e["reason"], e["outcome"]}
		}
		if r["version"] != nil {
			r["version"] = "V"
		}
		if r["updated_at"] != nil {
			r["updated_at"] = "T"
		}
		results = append(results, fmt.Sprint(r))
	}
	return results
}

func TestHTTPBatches(t *testing.T) {
	s := serveHTTP(t)
	s.expect(204, "", "PUT"+httpKeys+"old", "v")
	s.expect(204, "", "PUT"+httpKeys+"gone", "v")
	const once, written = `{"key":"..","value":"/w==","idempotency_key":"once"}`, "map[is_duplicate:false version:V]"
	for _, c := range []struct {
		line, body string
		want       []string
	}{
		{
			httpBatchWrite,
			`{"items":[` + once + `,{"key":"empty","expiresAtMs":"4000000000000"},{"key":"gone","delete":true},
			{"key":"old","condition":{"absent":true}},{"key":""}]}`,
			[]string{
				written, written, written, "map[error:[CONDITION_NOT_MET not_applied]]",
				"map[error:[INVALID_REQUEST not_applied]]",
			},
		},
		{httpBatchWrite, `{"items":[` + once + `]}`, []string{"map[is_duplicate:true version:V]"}},
		{httpBatchRead, `{"keys":["..","empty","gone","old"],"consistency":"all"}`, []string{
			"map[expires_at_ms:0 updated_at:T value:/w== version:V]",
			"map[expires_at_ms:4000000000000 updated_at:T value: version:V]",
			"map[error:[KEY_NOT_FOUND <nil>]]", "map[expires_at_ms:0 updated_at:T value:dg== version:V]"}},
	} {
		if got := s.batch(c.line, c.body); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%s:\n got %v\nwant %v", c.body, got, c.want)
		}
	}
}

func TestHTTPRejectsBadBatches(t *testing.T) {
	s := serveHTTP(t)
	items := func(n int) string { return `"items":[` + strings.Repeat(`{},`, n-1) + `{}]` }
	for body, want := range map[string]string{
		`{}`:                                   "the batch is empty",
		`[]`:                                   "not a JSON object",
		`{"items":[{"ttl_ms":1e}]}`:            "not a JSON object",
		`{` + items(1001) + `}`:                "1001 elements, want at most 1000",
		`{` + items(1001) + `,"Items":[]}`:     "1001 elements, want at most 1000",
		`{"items":[{"key":"k","ttl":1}]}`:      "unknown field",
		`{"items":[{"value":"?"}]}`:            "base64",
		`{` + items(1) + `,"tenant_id":"x"}`:   "differs from the tenant",
		`{` + items(1) + `,"consistency":"x"}`: "consistency",
	} {
		s.expect(400, want, httpBatchWrite, body)
	}
	s.expect(400, "Idempotency-Key", httpBatchWrite, `{"items":[{"key":"k"}]}`, "Idempotency-Key: whole")
	s.expect(400, "100001 elements", httpBatchRead, `{"keys":[`+strings.Repeat(`"k",`, 100_000)+`"k"]}`)
	s.expect(200, "KEY_NOT_FOUND", httpBatchRead, `{"keys":[`+strings.Repeat(`"k",`, 9999)+`"k"]}`)
}

func TestHTTPBatchReadFillsTheResponse(t *testing.T) {
	s := serveHTTP(t)
	s.expect(204, "", "PUT"+httpKeys+"k", strings.Repeat("v", coord.MaxValueBytes/10))
	results := s.batch(httpBatchRead, `{"keys":[`+strings.Repeat(`"k",`, 59)+`"k"]}`)
	for i, r := range results {
		if full := r == "map[error:[OVERLOADED not_applied]]"; full != (i >= 32) || len(results) != 60 {
			t.Errorf("result %d of %d: %.100s", i, len(results), r)
		}
	}
}

func TestHTTPWholeBatchReadFailsInsteadOfFillingTheResponse(t *testing.T) {
	s := serveHTTP(t)
	s.expect(204, "", "PUT"+httpKeys+"k", strings.Repeat("v", coord.MaxValueBytes/10))
	s.expect(400, "32 MiB", httpBatchRead, `{"whole":true,"keys":[`+strings.Repeat(`"k",`, 59)+`"k"]}`)
}
