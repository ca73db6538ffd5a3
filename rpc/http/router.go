package http

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
)

// router finds the route of a request. Unlike with http.ServeMux, a key is the rest of the path
// exactly as sent, and errors have the format of the API.
type router struct{ mux *http.ServeMux }

func newRouter() router {
	t := router{http.NewServeMux()}
	t.mux.HandleFunc("/", t.unknown)
	return t
}

// HandleFunc adds a route, and makes {key} and {name} match the rest of the path, for which OpenAPI has no notation.
func (t router) HandleFunc(pattern string, handler func(http.ResponseWriter, *http.Request)) {
	t.mux.HandleFunc(strings.NewReplacer("{key}", "{key...}", "{name}", "{name...}").Replace(pattern), handler)
}

func (t router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// no-transform forbids compression by proxies, which would weaken ETags and delay events.
	w.Header().Set("Cache-Control", "no-store, no-transform")
	// Escape slashes and dots, or the mux would redirect the keys a//b and a/../b to other keys.
	parts := strings.SplitN(r.URL.EscapedPath(), "/", 6)
	if len(parts) == 6 && (parts[4] == "keys" || parts[4] == "leases") {
		parts[5] = strings.ReplaceAll(strings.ReplaceAll(parts[5], "/", "%2F"), ".", "%2E")
		r.URL.RawPath = strings.Join(parts, "/")
	}
	t.mux.ServeHTTP(w, r)
}

// unknown responds to a request without a route.
func (t router) unknown(w http.ResponseWriter, r *http.Request) {
	var allowed []string
	for _, method := range []string{
		http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodDelete,
	} {
		if _, pattern := t.mux.Handler(&http.Request{Method: method, URL: r.URL}); pattern != "/" {
			allowed = append(allowed, method)
		}
	}
	failed := malformed(http.StatusNotFound, "no such route; /openapi.json lists all", nil)
	if allowed == nil {
		failed.ErrorCode = "ROUTE_NOT_FOUND"
	} else {
		failed = malformed(http.StatusMethodNotAllowed,
			"this route has only the methods "+strings.Join(allowed, ", "), nil)
		failed.headers.Set("Allow", strings.Join(allowed, ", "))
	}
	failed.of(r).write(w)
}

// describeTokens tells tools how to send an access token. They would ignore a parameter named Authorization.
func describeTokens(description *huma.OpenAPI) {
	const name = "accessToken"
	description.Components.SecuritySchemes = map[string]*huma.SecurityScheme{name: {
		Type: "http", Scheme: "bearer", BearerFormat: "JWT", Description: "needed if the coordinator requires tokens",
	}}
	// The empty alternative is for the health checks, and for coordinators that require no tokens.
	description.Security = []map[string][]string{{name: {}}, {}}
}

// livePath and readyPath are the paths of the health checks.
const (
	livePath  = "/health"
	readyPath = "/ready"
)

// health adds the routes of the health checks.
func health(api huma.API, live, ready http.HandlerFunc) {
	add := func(id, path, summary string, handler http.HandlerFunc, statuses ...int) {
		described := route(id, http.MethodGet, path, summary, 0)
		described.Responses = map[string]*huma.Response{}
		for _, status := range statuses {
			described.Responses[strconv.Itoa(status)] = &huma.Response{
				Description: http.StatusText(status),
				Content: map[string]*huma.MediaType{
					"application/json": {Schema: &huma.Schema{Type: huma.TypeObject}},
				},
			}
		}
		api.OpenAPI().AddOperation(&described)
		api.Adapter().Handle(&described, func(ctx huma.Context) {
			r, w := humago.Unwrap(ctx)
			handler(w, r)
		})
	}
	add("get-health", livePath, "Check that the process runs", live, http.StatusOK)
	add("get-ready", readyPath, "Check that the coordinator can serve requests",
		ready, http.StatusOK, http.StatusServiceUnavailable)
}
