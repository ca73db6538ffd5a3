package web

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/internal/convert"
)

// Token returns the token in the value of the header Authorization.
func Token(authorization string) entry.Token {
	return entry.Bearer(authorization, "the header Authorization: Bearer TOKEN")
}

// Operators returns a handler that calls next only for callers with a role; see entry.Gate.ServeOperator.
func Operators(gate *entry.Gate, role string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		failure := gate.ServeOperator(r.Context(), operatorRequest(role, r), func(ctx context.Context) {
			next.ServeHTTP(w, r.WithContext(ctx))
		})
		if failure != nil {
			RejectOperator(w, r, failure)
		}
	})
}

// HasRole reports whether a request has a valid token with a role. A request without any token is not counted as
// rejected, so HasRole suits routes that also serve strangers.
func HasRole(gate *entry.Gate, role string, r *http.Request) (has bool) {
	if r.Header.Get("Authorization") == "" {
		return false
	}
	_ = gate.ServeOperator(r.Context(), operatorRequest(role, r), func(context.Context) { has = true })
	return has
}

func operatorRequest(role string, r *http.Request) entry.OperatorRequest {
	return entry.OperatorRequest{
		Name: convert.Shorten(r.Method+" "+r.URL.Path, maxNameBytes), Role: role,
		Token: Token(r.Header.Get("Authorization")), Source: operatorSource{r},
	}
}

// maxNameBytes limits the method and path by which the audit log names an operator's request.
const maxNameBytes = 128

// operatorSource is the entry.Source of an operator's request.
type operatorSource struct{ request *http.Request }

func (s operatorSource) ID() string                  { return entry.RequestID(s.request.Header.Get("X-Request-ID")) }
func (s operatorSource) Peer() string                { return s.request.RemoteAddr }
func (operatorSource) Protocol() rejections.Protocol { return rejections.Ops }

// RejectOperator responds to a request that is not admitted, in the format of the console's errors.
func RejectOperator(w http.ResponseWriter, _ *http.Request, f *entry.Failure) {
	status := http.StatusForbidden
	switch f.Code {
	case entry.Unavailable:
		status = http.StatusServiceUnavailable
	case entry.Unauthenticated:
		status = http.StatusUnauthorized
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	WriteError(w, status, f.Message)
}

// WriteError sends an error response in the format of the ops port.
func WriteError(w http.ResponseWriter, status int, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]string{"error": message}) // An error means that the client has gone.
}
