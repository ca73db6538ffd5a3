//go:build ci || soak

package scenarios

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func callHTTP(t *testing.T, s *session, c edgeCase) drivers.Reply {
	const scan = `{"prefix":"d/","scan":true,`
	route := strings.ReplaceAll(c.call, "_", "-")
	body := scan + c.arguments[1:]
	switch c.call {
	case "rewrite":
		stored := s.request(t, http.MethodGet, "keys/d/1", "")
		return s.request(t, http.MethodPut, "keys/d/2", stored.Value)
	case "find":
		route = "query"
	case "aggregate":
		route = "query"
		body = scan + `"count":true,"count_by":"by","sum":"n","min":"n","max":"n"}`
	case "patch_where":
		body = strings.Replace(body, `"set":`, `"patch":{"set":`, 1) + "}"
	case "delete_where":
	default:
		route = "transactions"
		body = edgeStep(c)
	}
	reply := s.request(t, http.MethodPost, route, body)
	reply.Value = resultOf(t, reply.Value)
	return reply
}

// request sends an HTTP request to a route of the session's tenant.
func (s *session) request(t *testing.T, method, route, body string) drivers.Reply {
	url := "https://" + s.cluster.Coordinators[0].HTTP + "/v1/tenants/" + s.tenant + "/" + route
	request := must.Value(http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body)))(t)
	response := must.Value(s.cluster.All().HTTPS(request))(t)
	defer response.Body.Close()
	text := must.Value(io.ReadAll(response.Body))(t)
	if response.StatusCode < http.StatusBadRequest {
		return drivers.Reply{Value: string(text)}
	}
	var failure struct{ Reason string }
	must.Succeed(t, json.Unmarshal(text, &failure))
	return drivers.Reply{Reason: failure.Reason, Error: string(text)}
}
