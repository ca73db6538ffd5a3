package console

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// tabTo presses Tab until an element has the focus, and types there.
func tabTo(t *testing.T, ctx context.Context, selector, keys string) {
	t.Helper()
	says(t, ctx, selector, "")
	for range 100 {
		if evaluate[bool](t, ctx, fmt.Sprintf(`document.activeElement.matches(%q)`, selector)) {
			do(t, ctx, chromedp.KeyEvent(keys))
			return
		}
		do(t, ctx, chromedp.KeyEvent(kb.Tab))
	}
	t.Fatalf("the keyboard does not reach %s", selector)
}

// People with different tokens use the console behind a path prefix, with the keyboard alone.
func TestTokensAndEditsByKeyboard(t *testing.T) {
	g := startGuarded(t)
	token := func(flags ...string) string {
		signed, _ := g.sign(t, flags...)
		return signed
	}
	run := func(args ...string) {
		t.Helper()
		g.run(t, args...)
	}
	run("tenant", "create", "bank")
	run("tenant", "set-limits", "shop", "-stored-bytes", "1000000")
	run("load", fileWith(t, `{"key":"secret/queue","type":"list","members":[`+strings.Repeat(`"x",`, 5000)+`"x"]}`))
	run("put", "config/mode", "live")
	for i, name := range strings.Fields("guests/1 saved/1 ada alan barbara donald edsger grace ken leslie radia") {
		run("put", "carts/"+name, "-ttl", fmt.Sprint(10*i+10, "h"),
			`{"id":9007199254740993,"customer":"`+name+`","items":["tea","scones"],"paid":false}`)
	}
	proxy := httptest.NewServer(http.StripPrefix("/tools/db",
		httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: g.ops})))
	t.Cleanup(proxy.Close)
	ctx := launch(t)
	listen(t, ctx, func(event any) {
		if e, ok := event.(*runtime.EventExceptionThrown); ok {
			t.Errorf("the page threw: %v", e.ExceptionDetails)
		}
	})
	do(t, ctx, chromedp.EmulateViewport(1280, 800), chromedp.Navigate(proxy.URL+"/tools/db/"))
	reloadBy := func(selector string) {
		tabTo(t, ctx, selector, "")
		if _, err := chromedp.RunResponse(ctx, chromedp.KeyEvent("\r")); err != nil {
			t.Fatal(err)
		}
	}
	signIn := func(token, views string) {
		t.Helper()
		do(t, ctx, chromedp.SetValue(chromedp.CSS("#token"), token))
		reloadBy("#token")
		waitFor(t, ctx, `[...document.querySelectorAll('#views a')].filter((a) => a.checkVisibility())
			.map((a) => a.text).join() === '`+views+`'`)
	}
	lacks := func(words ...string) {
		t.Helper()
		for _, word := range words {
			if strings.Contains(evaluate[string](t, ctx, `document.body.innerHTML`), word) {
				t.Errorf("the page has %q", word)
			}
		}
	}

	signIn(token("-tenant", "shop", "-write", "carts/", "-read", "config/"), "Data")
	says(t, ctx, "#stored", "– of 1.0 MB")
	tabTo(t, ctx, "#keys .folder", kb.ArrowDown+"\r")
	tabTo(t, ctx, "#keys [data-key]", "\r")
	says(t, ctx, "#facts", "read only")
	says(t, ctx, "#hot", "config/mode")
	lacks("secret/", "bank", "storage-1", "coordinator-1")
	tabTo(t, ctx, "#path a:first-child", "\r")
	tabTo(t, ctx, "#keys .folder", "\r")
	says(t, ctx, "#keys", "ada")

	// A new key replaces none, and an edit keeps the expiry.
	tabTo(t, ctx, "#new", "\rada\tone\t100h\r")
	says(t, ctx, "#value-error", "exists already")
	tabTo(t, ctx, "#editor [name=key]", kb.End+"m\r")
	says(t, ctx, "#value", "one")
	tabTo(t, ctx, "#edit", "\r two\t\r")
	says(t, ctx, "#value", "one two")
	says(t, ctx, "#facts", "expires in 4.2 d")
	says(t, ctx, "#keys tr:has([aria-current])", "4.2 d")

	// Neither an edit nor a deletion touches a version that was not shown.
	run("put", "carts/adam", "theirs")
	tabTo(t, ctx, "#edit", "\r three\t\r")
	says(t, ctx, "#value-error", "has changed")
	tabTo(t, ctx, "#cancel", "\r")
	says(t, ctx, "#value", "theirs")
	run("put", "carts/adam", "again")
	tabTo(t, ctx, "#delete", "\r\t\r")
	says(t, ctx, "#value-error", "has changed")
	tabTo(t, ctx, "#reload", "\r")
	says(t, ctx, "#value", "again")
	tabTo(t, ctx, "#delete", "\r\t\r")
	waitFor(t, ctx, `!document.getElementById('keys').textContent.includes('adam')`)
	tabTo(t, ctx, "#new", "\r")
	inspect(t, ctx, "editor")

	reloadBy("#logout")
	signIn(token("-role", "monitor"), "Overview,Tenants,Diagnosis")
	tabTo(t, ctx, "a[data-view=tenants]", "\r")
	says(t, ctx, "#tenants", "bank")
	lacks("secret/")
	waitFor(t, ctx, `!document.getElementById('create-tenant').checkVisibility()`)

	reloadBy("#logout")
	signIn(g.admin, "Overview,Data,Tenants,Indexes,Diagnosis")
	says(t, ctx, "#collections", "secret/queue")

	// The data view goes on refreshing if its timer fires between a change of the URL and the event for that change.
	do(t, ctx, execute(`{
		const schedule = setTimeout, shown = location.href;
		history.replaceState(null, '', '#data');
		window.setTimeout = (run, ...rest) => {
			if (run.name === 'refresh') {
				window.setTimeout = schedule;
				history.replaceState(null, '', shown);
			}
			return schedule(run, ...rest);
		};
	}`))
	waitFor(t, ctx, `location.hash !== '#data'`)

	// A new tenant replaces none.
	tabTo(t, ctx, "#create-tenant [name=tenant]", "bank\r")
	says(t, ctx, "#create-error", "exists")
	tabTo(t, ctx, "#create-tenant [name=tenant]", "2\t\tta\t\r")
	says(t, ctx, "#tenants tr:has([href$=bank2])", "tag")

	// An edit touches neither other limits, nor a limit that was not shown.
	tabTo(t, ctx, "#limit-tenant [name=concurrency]", "7")
	run("tenant", "set-limits", "bank2", "-stored-bytes", "2000000")
	tabTo(t, ctx, "#limit-tenant [name=concurrency]", "\r")
	says(t, ctx, "#tenants", "7 at once, 2.0 MB stored")
	waitFor(t, ctx, `document.querySelector('#limit-tenant [name=stored_bytes]').value === '2000000'`)
	tabTo(t, ctx, "#limit-tenant [name=stored_bytes]", "5")
	run("tenant", "set-limits", "bank2", "-stored-bytes", "3000000")
	tabTo(t, ctx, "#limit-tenant [name=stored_bytes]", "\r")
	says(t, ctx, "#limit-error", "has changed")

	// A tenant's row opens its forms.
	tabTo(t, ctx, "#tenants [data-tenant=shop] button", "\r")
	says(t, ctx, "#limited", "of shop")
	says(t, ctx, "#limit-tenant", "operations per second")
	evaluate[any](t, ctx, `document.querySelector('#tenants [data-tenant=bank2] td.n').click() ?? true`)
	says(t, ctx, "#limited", "of bank2")

	tabTo(t, ctx, "#freeze-tenant [name=frozen]", "f\t\r")
	says(t, ctx, "#tenants tr:has([href$=bank2])", "frozen")
	says(t, ctx, "#notice", "bank2 is frozen")
	tabTo(t, ctx, "#freeze-tenant [name=frozen]", "u\t\r")
	says(t, ctx, "#notice", "bank2 accepts writes")
	inspect(t, ctx, "tenants")

	tabTo(t, ctx, "#tenants a[href$=shop]", "\r")
	tabTo(t, ctx, "#keys .folder", "\r")
	tabTo(t, ctx, "#keys [data-key]", "\r")
	says(t, ctx, "#value", "{\n  \"id\": 9007199254740993,\n")
	says(t, ctx, "#stored", "kB of 1.0 MB")
}
