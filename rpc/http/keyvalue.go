package http

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

type storeInput struct {
	Request
	IdempotencyKey string `header:"Idempotency-Key" doc:"makes the request take effect at most once, however often it is sent"`
	Body           storeInputBody
}

// storeInputBody is the only body that permits unknown fields, because applications of PairDB's former HTTP gateway
// may send them. checkExtraFields has the exceptions.
type storeInputBody struct {
	_           struct{} `additionalProperties:"true"`
	TenantID    string   `json:"tenant_id,omitempty"`
	Key         string   `json:"key,omitempty"`
	Value       string   `json:"value,omitempty"`
	Consistency string   `json:"consistency,omitempty" doc:"one, quorum or all"`
}

var storeFields = []string{"tenant_id", "key", "value", "consistency"}

// These are the names, and the beginnings of names, of fields by which a client asks for a condition, an expiry or
// another form of the value. They are in lower case and without underscores and hyphens.
var (
	unsupportedFields = []string{
		"condition", "version", "lease", "fencingtoken",
		"idempotencykey", "stampms", "keepttl", "plan", "dryrun", "acceptdataloss", "keybase64", "db", "members",
		"nx", "xx", "ex", "px", "cas",
	}
	unsupportedPrefixes = []string{"ttl", "expir", "value", "if", "consistency"}
)

// checkExtraFields rejects an unknown field of a storeInputBody if the write would be wrong without that field.
func checkExtraFields(data []byte) error {
	var fields map[string]*skipped // A field that is null stays nil.
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}

	extra := ""
	hasValue := false
	for name, value := range fields {
		lower := strings.ToLower(name)
		hasValue = hasValue || lower == "value"
		if value == nil || slices.Contains(storeFields, lower) {
			continue
		}
		plain := strings.ReplaceAll(strings.ReplaceAll(lower, "_", ""), "-", "")
		begins := func(prefix string) bool { return strings.HasPrefix(plain, prefix) }
		if slices.Contains(unsupportedFields, plain) || slices.ContainsFunc(unsupportedPrefixes, begins) {
			return fmt.Errorf("this route does not support the field %.40q; %s", name, seeDescription)
		}
		extra = name
	}

	// The value is probably under the unknown name, and the write would replace the stored value by an empty one.
	if extra != "" && !hasValue {
		return fmt.Errorf(`the body has the unknown field %.40q, and no "value"`, extra)
	}
	return nil
}

func (in *storeInput) about() about { return about{tenant: in.Body.TenantID, key: in.Body.Key} }

type storeOutput struct{ Body storeOutputBody }

type storeOutputBody struct {
	Status         string           `json:"status" enum:"success"`
	Key            string           `json:"key"`
	IdempotencyKey string           `json:"idempotency_key"`
	VectorClock    map[string]int64 `json:"vector_clock"`
	ReplicaCount   int              `json:"replica_count"`
	Consistency    string           `json:"consistency"`
	IsDuplicate    bool             `json:"is_duplicate"`
}

type loadInput struct {
	Request
	TenantID    string `query:"tenant_id"`
	Key         string `query:"key"`
	Consistency string `query:"consistency" doc:"one, quorum or all"`
}

func (in *loadInput) about() about { return about{tenant: in.TenantID, key: in.Key} }

type loadOutput struct {
	UpdatedAtMs int64 `header:"PairDB-Updated-At-Ms" doc:"of the last write, in milliseconds since 1970"`
	Body        loadOutputBody
}

type loadOutputBody struct {
	Status      string           `json:"status" enum:"success"`
	Key         string           `json:"key"`
	Value       string           `json:"value"`
	Type        string           `json:"type,omitempty" doc:"hash, set, zset or list; absent for a string. The value of a collection is its members as JSON."`
	VectorClock map[string]int64 `json:"vector_clock"`
}

var errNotText = check.Invalid("the value is not text; its bytes are at /v1/tenants/TENANT/keys/KEY")

// keyValue adds the JSON routes for keys, which are compatible with PairDB's former HTTP gateway.
func (s *service) keyValue(api huma.API) {
	store := route("store-key-value", http.MethodPost, "/v1/key-value", "Store a text", 0)
	// The function unmarshal checks all that huma would, so the body is decoded once less.
	store.SkipValidateBody = true
	huma.Register(api, store,
		served(s, entry.WriteKey.Name, func(ctx context.Context, in *storeInput, out *storeOutput) error {
			r := entry.KeyRequest{
				Tenant: in.Body.TenantID, Key: in.Body.Key, Value: []byte(in.Body.Value),
				Consistency: in.Body.Consistency, IdempotencyKey: in.IdempotencyKey,
			}

			result, err := s.gate.Write(ctx, &r)
			if err != nil {
				return err
			}
			out.Body = storeOutputBody{
				Status: "success", Key: r.Key, IdempotencyKey: r.IdempotencyKey, VectorClock: counters(result.Clock),
				ReplicaCount: result.Replicas, Consistency: result.Level.String(), IsDuplicate: result.Duplicate,
			}
			if r.IdempotencyKey == "" {
				out.Body.IdempotencyKey = entry.RandomID()
			}
			return nil
		}))
	huma.Register(api, route("load-key-value", http.MethodGet, "/v1/key-value", "Load a text", 0),
		served(s, entry.ReadKey.Name, func(ctx context.Context, in *loadInput, out *loadOutput) error {
			found, err := s.gate.Read(ctx, &entry.KeyRequest{
				Tenant: in.TenantID, Key: in.Key, Consistency: in.Consistency,
			})
			if !utf8.Valid(found.Value) { // JSON would corrupt a value that is not UTF-8.
				return errNotText
			}
			out.UpdatedAtMs = found.UpdatedAt.UnixMilli()
			out.Body = loadOutputBody{
				Status: "success", Key: in.Key, Value: string(found.Value),
				Type: entry.TypeName(found.Type), VectorClock: counters(found.Clock),
			}
			return err
		}))
}

func counters(c coord.Clock) map[string]int64 {
	m := make(map[string]int64, len(c))
	for _, e := range c {
		m[e.ID] = e.Counter
	}
	return m
}
