package web

import (
	"net/http"

	"github.com/pairdb/coordinator/coord/panics"
)

// Recovering returns a handler that passes a panic of next to report; net/http alone would write to a log that is
// mostly discarded. The connection is then closed, because a part of the response may have been sent.
func Recovering(report func(error), next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer panics.Handle(func(fault error) {
			if fault.(*panics.Error).Value != http.ErrAbortHandler {
				report(fault)
			}
			panic(http.ErrAbortHandler)
		})
		next.ServeHTTP(w, r)
	})
}
