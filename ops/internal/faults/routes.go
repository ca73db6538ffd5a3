package faults

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/rpc/entry/web"
)

// Cluster is what the HTTP routes under /dev/ control. Each method returns after the change has taken effect.
type Cluster interface {
	StopNode(id string) error
	StartNode(id string) error
	LoseResponses(count int) error
	Advance(by time.Duration) error
	Reset() error
}

// Routes returns the handler of all paths under /dev/. The server must protect the handler with a web.Guard.
func Routes(c Cluster) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/dev/nodes/{id}/stop", route{do: func(r *http.Request, _ string) error {
		return c.StopNode(r.PathValue("id"))
	}})
	mux.Handle("/dev/nodes/{id}/start", route{do: func(r *http.Request, _ string) error {
		return c.StartNode(r.PathValue("id"))
	}})
	mux.Handle("/dev/reset", route{do: func(*http.Request, string) error { return c.Reset() }})
	mux.Handle("/dev/lose-responses", route{"count", func(_ *http.Request, text string) error {
		count, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%w: count is %.100q, want a number in the query, such as ?count=1", ErrArgument, text)
		}
		return c.LoseResponses(count)
	}})
	mux.Handle("/dev/clock", route{"advance", func(_ *http.Request, text string) error {
		by, err := time.ParseDuration(text)
		if err != nil {
			return fmt.Errorf("%w: advance is %.100q, want a duration in the query, such as ?advance=90s; "+
				"the units are ms, s, m and h",
				ErrArgument, text)
		}
		return c.Advance(by)
	}})
	mux.HandleFunc("/dev/", func(w http.ResponseWriter, _ *http.Request) {
		web.WriteError(w, http.StatusNotFound,
			"no such route; want /dev/nodes/ID/stop, /dev/nodes/ID/start, /dev/lose-responses, "+
				"/dev/clock or /dev/reset")
	})
	return mux
}

// route is a POST with at most one query parameter.
type route struct {
	parameter string
	do        func(r *http.Request, value string) error
}

func (t route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		web.WriteError(w, http.StatusMethodNotAllowed, fmt.Sprintf("the method is %.20s, want POST", r.Method))
		return
	}
	value, err := t.argument(r.URL.RawQuery)
	if err == nil {
		err = t.do(r, value)
	}
	switch {
	case err == nil:
		w.WriteHeader(http.StatusNoContent)
	case errors.Is(err, ErrArgument):
		web.WriteError(w, http.StatusBadRequest, err.Error())
	case errors.Is(err, ErrUnsupported):
		web.WriteError(w, http.StatusConflict, err.Error())
	default:
		web.WriteError(w, http.StatusServiceUnavailable, err.Error())
	}
}

// argument returns the route's query parameter. Any other parameter is an error, so that a test's typo is noticed.
func (t route) argument(rawQuery string) (string, error) {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrArgument, err)
	}
	for name, values := range query {
		if t.parameter == "" {
			return "", fmt.Errorf("%w: the query has the parameter %.100q, want none", ErrArgument, name)
		}
		if name != t.parameter || len(values) > 1 {
			return "", fmt.Errorf("%w: the query is %.100q, want only %s, once", ErrArgument, rawQuery, t.parameter)
		}
	}
	return query.Get(t.parameter), nil
}
