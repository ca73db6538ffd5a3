package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/chromedp/chromedp"
)

// The subtests share a cluster and a browser, which are slow to start.
func TestFigures(t *testing.T) {
	grpc := freeAddress(t)
	ops := freeAddress(t)
	start(t, "-dev", "-data", t.TempDir(), "-listen", grpc, "-ops-listen", ops, "-redis-listen", "127.0.0.1:0",
		"-http-listen", "127.0.0.1:0")
	client(t, "put", "-addr", grpc, "greeting", "hello")
	client(t, "tenant", "create", "-addr", grpc, "leaver")
	client(t, "put", "-addr", grpc, "-tenant", "leaver", "greeting", "bye") // The tenant now has request metrics.
	ctx := browse(t, "http://"+ops+"/", 1280, 1000, "light")

	t.Run("the count of keys is said to lag", func(t *testing.T) {
		says(t, ctx, "#nodes + .note", "The count of keys lags")
	})

	t.Run("the legend tells p50 from p99", func(t *testing.T) {
		const markers = `[...document.querySelectorAll('#latency .u-marker')].slice(1)`
		got := evaluate[string](t, ctx,
			markers+`.map((m) => m.nextSibling.textContent + ' ' + m.style.borderTopStyle).join('; ')`)
		if got != "reads, p50 dashed; reads, p99 solid; writes, p50 dashed; writes, p99 solid" {
			t.Errorf("the legend has %q", got)
		}
		if n := evaluate[int](t, ctx, `new Set(`+markers+`.map((m) => m.style.borderTopColor)).size`); n != 4 {
			t.Errorf("four lines have %d colours", n)
		}
	})

	t.Run("a deleted tenant is neither listed nor suggested", func(t *testing.T) {
		do(t, ctx, view("tenants"))
		says(t, ctx, "#tenants tr:has([href$=leaver])", "key")
		client(t, "tenant", "delete", "-addr", grpc, "-yes", "leaver")
		waitFor(t, ctx, `!document.querySelector('#tenants [href$=leaver], #tenant-names [value=leaver]')`)
		says(t, ctx, "#tenants", "default")
	})

	t.Run("a key shows its last change", func(t *testing.T) {
		response, err := http.Get("http://" + ops + "/console/v1/tenants/default/keys/?key=greeting")
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		written := response.Header.Get("PairDB-Updated-At-Ms")

		do(t, ctx, view("data"), click("#keys [data-key=greeting]"))
		says(t, ctx, "#value", "hello")
		waitFor(t, ctx, `Date.parse(document.querySelector('#keys time').dateTime) === `+written)
		says(t, ctx, "#changed", evaluate[string](t, ctx, `new Date(`+written+`).toLocaleString('sv-SE')`))
	})

	t.Run("slow requests are sorted", func(t *testing.T) {
		showRequests(t, ctx, ops, `[{"tenant": "a", "last": 2000, "took_ms": 150, "count": 1},
			{"tenant": "b", "last": 1000, "took_ms": 2000, "count": 1},
			{"tenant": "c", "last": 3000, "took_ms": 900, "count": 1}]`)
		const order = `[...document.querySelectorAll('#requests [data-title=tenant]')].map((e) => e.innerText).join()`
		waitFor(t, ctx, order+` === 'c,a,b'`)
		tabTo(t, ctx, "#requests-order", "d")
		waitFor(t, ctx, order+` === 'b,c,a'`)
	})
}

// showRequests opens the diagnosis through a proxy, which replaces the coordinator's state by one with given requests.
func showRequests(t *testing.T, ctx context.Context, ops, requests string) {
	t.Helper()
	state, err := json.Marshal(json.RawMessage(`{"findings": [{"severity": 0}], "stores": [], "in_flight": 0,
		"reads": {"per_s": 0}, "writes": {"per_s": 0}, "failed": 0,
		"repairs": {"conflicts": 0, "repaired": 0, "delivered": 0, "dropped": 0},
		"transactions": {"succeeded": 0, "failed": 0, "attempts": 0, "waits": 0, "aborts": 0},
		"requests": ` + requests + `}`))
	if err != nil {
		t.Fatal(err)
	}

	site := http.NewServeMux()
	site.Handle("/", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: ops}))
	site.HandleFunc("/console/events", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "data: %s\n\n", state)
	})
	proxy := httptest.NewServer(site)
	t.Cleanup(func() {
		do(t, ctx, chromedp.Navigate("about:blank")) // Otherwise the page would report the lost connection.
		proxy.Close()
	})
	do(t, ctx, chromedp.Navigate(proxy.URL+"/#diagnosis"))
}
