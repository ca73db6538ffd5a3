package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

// markup would become an element if the page took a name or a value for HTML.
const markup = `<b id=markup>&amp;#`

// guarded is a cluster that needs tokens.
type guarded struct {
	keys      string // keys is the directory with the key that signs tokens.
	grpc, ops string
	admin     string // admin is the token of an administrator, who may also use all tenants.
}

func startGuarded(t *testing.T) *guarded { return startGuardedWith(t, `metadata "sqlite" {}`) }

// startGuardedWith starts a cluster with some blocks of configuration, which name the metadata store.
func startGuardedWith(t *testing.T, blocks string) *guarded {
	t.Helper()
	g := &guarded{keys: t.TempDir(), grpc: freeAddress(t), ops: freeAddress(t)}
	var advice string
	g.admin, advice = g.sign(t, "-role", "admin", "-tenant", "*")
	_, auth, _ := strings.Cut(advice, "in the configuration:\n")
	start(t, "-listen", g.grpc, "-ops-listen", g.ops, "-config", fileWith(t, fmt.Sprintf(`data_dir = %q
%s
idempotency "cluster" {}
storage { embedded = 3 }
%s`, t.TempDir(), blocks, auth)))
	g.run(t, "tenant", "create", "shop")
	return g
}

// sign returns a new token, and what the command has said about it.
func (g *guarded) sign(t *testing.T, flags ...string) (token, advice string) {
	t.Helper()
	var said strings.Builder
	cmd := exec.Command(binary, append([]string{"token", "-dev", g.keys}, flags...)...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err, &said)
	}
	return strings.TrimSpace(string(out)), said.String()
}

// run runs a command as the administrator, in the tenant shop.
func (g *guarded) run(t *testing.T, args ...string) {
	t.Helper()
	client(t, append(args, "-addr", g.grpc, "-tenant", "shop", "-token-file", fileWith(t, g.admin))...)
}

func (g *guarded) load(t *testing.T, values map[string]string) {
	t.Helper()
	var lines strings.Builder
	for key, value := range values {
		fmt.Fprintf(&lines, `{"key":%s,"value":%s}`+"\n", asJSON(key), asJSON(value))
	}
	g.run(t, "load", fileWith(t, lines.String()))
	g.run(t, "keys", "-reverse", "-limit", "1") // This command fails until the nodes list keys in order.
}

func (g *guarded) createIndex(t *testing.T, prefixAndFields ...string) {
	t.Helper()
	flags := []string{"index", "create", "-tenants", "*", "-addr", g.grpc, "-token-file", fileWith(t, g.admin)}
	client(t, append(flags, prefixAndFields...)...)
}

func fileWith(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file.hcl") // Only a configuration needs its ending.
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// asJSON returns a value as JSON, which is also JavaScript.
func asJSON(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// desk is a browser in which somebody looks at the tenant shop. A proxy lets a test see and answer its requests.
type desk struct {
	*guarded
	ctx context.Context
	url string

	interceptor atomic.Pointer[interceptor]
	questions   atomic.Int32 // questions counts the browser's own dialogs, which are all accepted.
}

// interceptor reports whether it has handled a request, which then does not reach the coordinator.
type interceptor func(http.ResponseWriter, *http.Request) bool

// newDesk returns a desk at which the administrator has signed in.
func newDesk(t *testing.T, values map[string]string) *desk {
	t.Helper()
	return deskAt(t, startGuarded(t), values)
}

// deskAt is newDesk for a given cluster. The proxy serves the console under a path.
func deskAt(t *testing.T, g *guarded, values map[string]string) *desk {
	t.Helper()
	d := &desk{ctx: launch(t), guarded: g}
	d.load(t, values)

	coordinator := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: d.ops})
	coordinator.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) {
		w.WriteHeader(http.StatusBadGateway) // The default would also log each request that the page abandons.
	}
	relay := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handle := d.interceptor.Load(); handle == nil || !(*handle)(w, r) {
			// Otherwise a quick response closes the body of a POST that the proxy still reads, and so breaks off.
			_ = http.NewResponseController(w).EnableFullDuplex()
			coordinator.ServeHTTP(w, r)
		}
	})
	proxy := httptest.NewServer(http.StripPrefix("/tools/db", relay))
	t.Cleanup(proxy.Close)
	d.url = proxy.URL + "/tools/db/"

	listen(t, d.ctx, func(event any) {
		switch e := event.(type) {
		case *runtime.EventExceptionThrown:
			t.Errorf("the page threw: %v", e.ExceptionDetails)
		case *page.EventJavascriptDialogOpening:
			d.questions.Add(1)
			go chromedp.Do(d.ctx, command(page.HandleJavaScriptDialog, page.HandleJavaScriptDialogParams{Accept: true}))
		}
	})
	// Any file of the same origin can store a token for the page.
	do(t, d.ctx, chromedp.EmulateViewport(1280, 800), chromedp.Navigate(d.url+"console/style.css"))
	d.useToken(t, d.admin)
	return d
}

// useToken loads the page anew, with a token.
func (d *desk) useToken(t *testing.T, token string) {
	t.Helper()
	do(t, d.ctx, execute(`sessionStorage.setItem('token', `+asJSON(token)+`)`), chromedp.Navigate(d.url))
	says(t, d.ctx, "#views", "Data")
}

// intercept gives the page's requests to handle, until the test ends.
func (d *desk) intercept(t *testing.T, handle interceptor) {
	d.interceptor.Store(&handle)
	t.Cleanup(func() { d.interceptor.Store(nil) })
}

// visit shows the view of a fragment. It goes through another folder, which ends any search, filter and open key.
func (d *desk) visit(t *testing.T, fragment string) {
	t.Helper()
	d.await(t, `const { go } = await import('./console/views.js');
		go('#data?tenant=shop&prefix=elsewhere', true);
		go(`+asJSON("#"+fragment)+`, true);
		return '';`)
}

// open shows the keys with a stored prefix.
func (d *desk) open(t *testing.T, prefix string) {
	t.Helper()
	d.visit(t, "data?tenant=shop&prefix="+url.QueryEscape(prefix))
	says(t, d.ctx, "#browse-card:not([aria-busy=true]) #keys a", "")
}

// fill replaces the text of a field, as a paste does.
func (d *desk) fill(t *testing.T, selector, text string) {
	t.Helper()
	do(t, d.ctx, execute(fmt.Sprintf(`{
		const field = document.querySelector(%s);
		field.value = %s;
		field.dispatchEvent(new Event('input', { bubbles: true }));
	}`, asJSON(selector), asJSON(text))))
}

// press waits for a button or a link, and clicks it. Unlike a click at its position, that cannot miss if it moves.
func (d *desk) press(t *testing.T, selector string) {
	t.Helper()
	waitFor(t, d.ctx, fmt.Sprintf(`[document.querySelector(%s)].some((e) =>
		!!e?.checkVisibility() && !e.disabled && (e.click(), true))`, asJSON(selector)))
}

// shows waits until the visible elements of a selector have exactly these texts.
func (d *desk) shows(t *testing.T, selector string, texts ...string) {
	t.Helper()
	waitFor(t, d.ctx, fmt.Sprintf(`JSON.stringify([...document.querySelectorAll(%s)]
		.filter((e) => e.checkVisibility()).map((e) => e.textContent)) === JSON.stringify(%s ?? [])`,
		asJSON(selector), asJSON(texts)))
}

// hasValue waits until a visible field has a value.
func (d *desk) hasValue(t *testing.T, selector, value string) {
	t.Helper()
	waitFor(t, d.ctx, fmt.Sprintf(`[document.querySelector(%s)].some((e) => !!e?.checkVisibility() && e.value === %s)`,
		asJSON(selector), asJSON(value)))
}

// back goes one step back in the history, and waits until the browser is there.
func (d *desk) back(t *testing.T) {
	t.Helper()
	d.await(t, `await navigation.back().finished; return '';`)
}

// copies checks what a button puts on the clipboard.
func (d *desk) copies(t *testing.T, button, text string) {
	t.Helper()
	do(t, d.ctx, execute(`navigator.clipboard.writeText = async (text) => { window.copied = text }`))
	d.press(t, button)
	waitFor(t, d.ctx, `window.copied === `+asJSON(text))
}

// await returns the text that the body of an asynchronous function returns.
func (d *desk) await(t *testing.T, body string) string {
	t.Helper()
	return evaluate[string](t, d.ctx, `(async () => {`+body+`})()`, chromedp.EvalAwaitPromise)
}

func (d *desk) hasNoMarkup(t *testing.T) {
	t.Helper()
	if evaluate[bool](t, d.ctx, `!!document.getElementById('markup')`) {
		t.Error("a name or a value has become markup")
	}
}
