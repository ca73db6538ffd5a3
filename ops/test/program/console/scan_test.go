package console

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func isQuery(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/query") }

func TestScansCanBeStopped(t *testing.T) {
	d := newDesk(t, tickets())

	t.Run("a scan shows its progress, stops, and goes on", func(t *testing.T) {
		var requests atomic.Int32
		held := make(chan struct{})
		abandoned := make(chan struct{})
		d.intercept(t, func(_ http.ResponseWriter, r *http.Request) bool {
			// The first request finds no index, and the second begins the scan.
			if !isQuery(r) || requests.Add(1) != 3 {
				return false
			}
			_, _ = io.Copy(io.Discard, r.Body) // Only then does the server notice that the browser has gone.
			close(held)
			<-r.Context().Done()
			close(abandoned)
			return true
		})
		d.open(t, "ticket/")
		d.filter(t, condition{"priority", ">", "0"})
		d.press(t, "#scan")
		d.awaitClosed(t, held)
		says(t, d.ctx, "#count", "matches so far · scanned")
		picture(t, d.ctx, "scanning")

		d.press(t, "#stop")
		d.awaitClosed(t, abandoned)
		says(t, d.ctx, "#count", "paused")
		d.press(t, "#continue")
		says(t, d.ctx, "#count", "120 matches · scanned 120 keys")
		d.shows(t, "#keys a", numbers(1, 50, 1)...)
	})

	t.Run("a long scan pauses by itself", func(t *testing.T) {
		d.open(t, "ticket/")
		d.filter(t, condition{"priority", ">", "0"})
		says(t, d.ctx, "#scan", "Scan")
		d.intercept(t, func(w http.ResponseWriter, r *http.Request) bool {
			if isQuery(r) {
				fmt.Fprint(w, `{"keys":[],"count":0,"visited":10000,"next_page_token":"endless"}`)
			}
			return isQuery(r)
		})
		d.press(t, "#scan")
		d.shows(t, "#count", "0 matches so far · scanned 100,000 keys · paused")
		d.press(t, "#continue")
		d.shows(t, "#count", "0 matches so far · scanned 200,000 keys · paused")
	})
}

func (d *desk) awaitClosed(t *testing.T, event <-chan struct{}) {
	t.Helper()
	select {
	case <-event:
	case <-d.ctx.Done():
		t.Fatal("the proxy waits in vain for the browser")
	}
}
