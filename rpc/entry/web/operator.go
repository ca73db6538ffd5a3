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
		request := entry.OperatorRequest{
			Name: convert.Shorten(r.Method+" "+r.URL.Path, maxNameBytes), Role: role,
			Token: Token(r.Header.Get("Authorization")), Source: operatorSource{r},
		}
		failure := gate.ServeOperator(r.Context(), request, func(ctx context.Context) {
			next.ServeHTTP(w, r.WithContext(ctx))
		})
		if failure != nil {
			RejectOperator(w, r, failure)
		}
	})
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
