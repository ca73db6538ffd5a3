package http

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

const valuePath = "/v1/tenants/{tenant}/keys/{key}"

// noCache lets clients keep a value if they ask each time whether it is current. Some caches
// hide that a value has not changed from the application, unless the response is private.
const noCache = "private, no-cache"

// Address names a key in the path of a request.
type Address struct {
	Request
	Tenant      string `path:"tenant"`
	Key         string `path:"key"`
	Consistency string `query:"consistency" doc:"one, quorum or all"`
}

type getInput struct {
	Address
	IfNoneMatch string `header:"If-None-Match" doc:"the ETag of a value that the client has"`
}

type getOutput struct {
	Status       int
	ContentType  string `header:"Content-Type"`
	CacheControl string `header:"Cache-Control"`
	ETag         string `header:"ETag"`
	Body         []byte
}

// ChangeInput is what all changes of a value have in common.
type ChangeInput struct {
	Address
	IdempotencyKey string `header:"Idempotency-Key" doc:"makes the request take effect at most once, however often it is sent"`
	IfMatch        string `header:"If-Match" doc:"change only this version (its ETag), or only a key that exists (*)"`
}

type putInput struct {
	ChangeInput
	IfNoneMatch string `header:"If-None-Match" enum:"*" doc:"write only if there is no value"`
	TTL         string `query:"ttl" doc:"how long the value exists, for example 90s or 1h"`
	RawBody     []byte `contentType:"application/octet-stream"`
}

type changeOutput struct {
	ETag string `header:"ETag"`
}

// values adds the routes for values as they are.
func (s *service) values(api huma.API) {
	get := route("get-value", http.MethodGet, valuePath, "Get a value", 0)
	get.Responses = map[string]*huma.Response{"200": {Content: map[string]*huma.MediaType{
		"application/octet-stream": {Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}},
	}}}
	huma.Register(api, get, s.get)
	huma.Register(api, route("put-value", http.MethodPut, valuePath, "Put a value", http.StatusNoContent), func(ctx context.Context, in *putInput) (*changeOutput, error) {
		r := entry.KeyRequest{Value: in.RawBody}
		if in.IfNoneMatch != "" {
			r.Condition.Kind = entry.ConditionAbsent
		}
		if in.TTL != "" {
			ttl, err := time.ParseDuration(in.TTL)
			if err != nil || ttl <= 0 {
				return nil, invalid("ttl is not a positive time with a unit, for example 90s or 1h")
			}
			r.TTL = ttl
		}
		return s.change(ctx, &in.ChangeInput, &r)
	})
	huma.Register(api, route("delete-value", http.MethodDelete, valuePath, "Delete a value", http.StatusNoContent), func(ctx context.Context, in *ChangeInput) (*changeOutput, error) {
		return s.change(ctx, in, &entry.KeyRequest{Delete: true})
	})
	huma.Register(api, route("list-keys", http.MethodGet, "/v1/tenants/{tenant}/keys", "List keys", 0), s.list)
}

func (s *service) get(ctx context.Context, in *getInput) (*getOutput, error) {
	out := &getOutput{ContentType: "application/octet-stream", CacheControl: noCache}
	return out, s.serve(ctx, &in.Request, entry.ReadKey.Name, about{tenant: in.Tenant, key: in.Key}, func(ctx context.Context) error {
		found, err := s.gate.Read(ctx, &entry.KeyRequest{Tenant: in.Tenant, Key: in.Key, Consistency: in.Consistency})
		if err != nil {
			return err
		}
		if out.ETag = quote(found.Change.String()); in.IfNoneMatch == out.ETag {
			out.Status = http.StatusNotModified
			return nil
		}
		out.Status, out.Body = http.StatusOK, found.Value
		return nil
	})
}

func (s *service) change(ctx context.Context, in *ChangeInput, r *entry.KeyRequest) (*changeOutput, error) {
	switch version, quoted := strings.CutPrefix(in.IfMatch, `"`); {
	case in.IfMatch == "":
	case r.Condition.Kind != entry.ConditionNone:
		return nil, invalid("If-Match and If-None-Match exclude each other")
	case in.IfMatch == "*":
		r.Condition.Kind = entry.ConditionPresent
	case !quoted || !strings.HasSuffix(version, `"`):
		return nil, invalid(`If-Match is not an ETag in quotes`)
	default:
		r.Condition = entry.Condition{Kind: entry.ConditionVersion, Version: strings.TrimSuffix(version, `"`)}
	}
	r.Tenant, r.Key, r.Consistency, r.IdempotencyKey = in.Tenant, in.Key, in.Consistency, in.IdempotencyKey
	method := entry.WriteKey
	if r.Delete {
		method = entry.DeleteKey
	}
	out := new(changeOutput)
	return out, s.serve(ctx, &in.Request, method.Name, about{tenant: r.Tenant, key: r.Key}, func(ctx context.Context) error {
		result, err := s.gate.Write(ctx, r)
		if err == nil && !r.Delete {
			out.ETag = quote(result.Change.String())
		}
		return err
	})
}

func quote(version string) string { return `"` + version + `"` }

type listInput struct {
	Request
	Tenant        string `path:"tenant"`
	Prefix        string `query:"prefix"`
	PageSize      int32  `query:"page_size" doc:"1 to 1000; default 100"`
	PageToken     string `query:"page_token" doc:"next_page_token of the page before"`
	IncludeValues bool   `query:"include_values"`
}

type listOutput struct {
	Body struct {
		Keys          []string `json:"keys"`
		Values        [][]byte `json:"values,omitempty" doc:"with include_values: in the order of keys"`
		NextPageToken string   `json:"next_page_token,omitempty" doc:"absent on the last page"`
	}
}

// maxListed limits the bytes of the values on a page.
const maxListed = 16 << 20

var errPageTooLarge = fmt.Errorf("%w: the values of this page have more than %d bytes; ask for a smaller page_size", coord.ErrInvalidRequest, maxListed)

// list returns a page of keys.
func (s *service) list(ctx context.Context, in *listInput) (*listOutput, error) {
	out := new(listOutput)
	return out, s.serve(ctx, &in.Request, "ListKeys", about{tenant: in.Tenant}, func(ctx context.Context) error {
		keys, next, err := s.gate.Keys(ctx, in.Tenant, in.Prefix, in.PageSize, in.PageToken)
		if err != nil {
			return err
		}
		out.Body.Keys, out.Body.NextPageToken = append([]string{}, keys...), next
		if !in.IncludeValues {
			return nil
		}
		out.Body.Keys = out.Body.Keys[:0]
		bytes := 0
		for _, key := range keys {
			found, err := s.gate.Read(ctx, &entry.KeyRequest{Tenant: in.Tenant, Key: key})
			if errors.Is(err, coord.ErrKeyNotFound) {
				continue // deleted since
			}
			if err != nil {
				return err
			}
			if bytes += len(found.Value); bytes > maxListed {
				return errPageTooLarge
			}
			out.Body.Keys, out.Body.Values = append(out.Body.Keys, key), append(out.Body.Values, found.Value)
		}
		return nil
	})
}
