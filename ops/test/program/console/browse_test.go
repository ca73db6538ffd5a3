package console

import (
	"archive/zip"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

func do(t *testing.T, ctx context.Context, actions ...chromedp.Action) {
	t.Helper()
	if err := chromedp.Run(ctx, actions...); err != nil {
		t.Fatal(err)
	}
}

func click(selector string) chromedp.Action { return chromedp.Click(selector, chromedp.ByQuery) }

func enter(field, text string) chromedp.Action {
	return chromedp.SendKeys("#browse [name="+field+"]", text, chromedp.ByQuery)
}

// says waits until a visible element contains a text.
func says(t *testing.T, ctx context.Context, selector, text string) {
	t.Helper()
	waitFor(t, ctx, fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.checkVisibility() && e.innerText.includes(%q))`, selector, text))
}

// listsOrders waits until the listing has exactly the orders from first to last, which may descend.
func listsOrders(t *testing.T, ctx context.Context, first, last int) {
	t.Helper()
	want := fmt.Sprintf("order/%02d", first)
	for i := first; i != last; {
		i += min(max(last-i, -1), 1)
		want += fmt.Sprintf(",order/%02d", i)
	}
	waitFor(t, ctx, fmt.Sprintf(`[...document.querySelectorAll('#browse-card:not([aria-busy=true]) #keys button')].map((b) => b.textContent).join() === %q`, want))
}

func TestKeyBrowser(t *testing.T) {
	grpc, ops, api := freeAddress(t), freeAddress(t), freeAddress(t)
	start(t, "-dev", "-data", t.TempDir(), "-listen", grpc, "-ops-listen", ops, "-redis-listen", "127.0.0.1:0", "-http-listen", api)
	const markup = `<b id=markup>&amp;#`
	keys := fmt.Sprintf(`{"key":%q,"value":%[1]q}
{"key":"binary","value_base64":"AP8="}
{"key":"hash","type":"hash","members":{"name":"Ada"}}
{"key":"large","value":%q}
{"key":%q,"value":%[3]q}
`, markup, strings.Repeat("x", 5000), "long"+strings.Repeat("g", 1000))
	for i := range 45 {
		keys += fmt.Sprintf(`{"key":"order/%02d","value":"%[1]d items"}`+"\n", i)
	}
	file := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(file, []byte(keys), 0o600); err != nil {
		t.Fatal(err)
	}
	client(t, "load", "-addr", grpc, file)
	client(t, "keys", "-addr", grpc, "-reverse") // This command fails until the nodes have their index.
	ctx := browse(t, "http://"+ops+"/", 1280, 1500, "light")
	noMarkup := func() {
		t.Helper()
		if evaluate[bool](t, ctx, `!!document.getElementById('markup')`) {
			t.Error("a name or a value has become markup")
		}
	}
	for _, row := range []string{
		markup + "\tstring\t19 B\t" + markup, "binary\tstring\t2 B\thexadecimal 00ff", `{"name":"Ada"}`, "large\tstring\t–\tover 4 KiB", "\t1004 B\tlong" + strings.Repeat("g", 116) + "…",
	} {
		says(t, ctx, "#keys tr", row)
	}
	do(t, ctx, click("#keys button"), chromedp.Reload())
	says(t, ctx, "#copies pre", markup)
	noMarkup()
	inspect(t, ctx, "keys")

	// Pages follow each other in both directions, also after a reload and in the browser's history.
	do(t, ctx, enter("prefix", "order/\r"))
	listsOrders(t, ctx, 0, 19)
	do(t, ctx, click("#next"))
	listsOrders(t, ctx, 20, 39)
	link := evaluate[string](t, ctx, `location.href`)
	do(t, ctx, click("#next"), chromedp.Reload())
	listsOrders(t, ctx, 40, 44)
	waitFor(t, ctx, `document.getElementById('next').disabled`)
	do(t, ctx, click("#back"))
	listsOrders(t, ctx, 20, 39)
	do(t, ctx, chromedp.Evaluate(`history.back()`, nil))
	listsOrders(t, ctx, 40, 44)
	do(t, ctx, chromedp.Navigate("about:blank"), chromedp.Navigate(link))
	listsOrders(t, ctx, 20, 39)
	says(t, ctx, "#back", "First page")

	do(t, ctx, enter("start", "order/10"), enter("end", "order/35"), click("#reverse input"))
	listsOrders(t, ctx, 34, 15)
	do(t, ctx, click("#next"))
	listsOrders(t, ctx, 14, 10)
	do(t, ctx, click("#keys button"))
	says(t, ctx, "#copies pre", "14 items")
	do(t, ctx, enter("prefix", "none"))
	says(t, ctx, "#browse-empty", "No keys match.")

	// The listing of leases follows their holders.
	do(t, ctx, chromedp.Evaluate(`location.hash = 'show=leases'`, nil))
	says(t, ctx, "#browse-empty", "This tenant has no held leases.")
	response, err := http.Post("http://"+api+"/v1/tenants/default/leases/leader"+url.PathEscape(markup), "application/json",
		strings.NewReader(fmt.Sprintf(`{"holder":"worker%s","ttl_ms":600000,"value":"10.0.0.7%[1]s"}`, markup)))
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	says(t, ctx, "#leases tr", "leader"+markup+"\tworker"+markup+"\t")
	says(t, ctx, "#leases tr", " min\t10.0.0.7"+markup)
	noMarkup()
	inspect(t, ctx, "leases")
}

// The browser works on the data of 0.1.0, says that the upgrade is unfinished, and shows errors.
func TestKeyBrowserBeforeAnUpgrade(t *testing.T) {
	archive, err := zip.OpenReader("../../../../testdata/releases/0.1.0/badger.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	dir, grpc, ops := t.TempDir(), freeAddress(t), freeAddress(t)
	if err := os.CopyFS(dir, archive); err != nil {
		t.Fatal(err)
	}
	start(t, "-dev", "-data", dir, "-listen", grpc, "-ops-listen", ops, "-redis-listen", "127.0.0.1:0", "-http-listen", "127.0.0.1:0")
	client(t, "get", "-addr", grpc, "-tenant", "shop", "plain")
	ctx := launch(t) // The function visit would fail on the responses with errors.
	do(t, ctx, chromedp.EmulateViewport(1280, 1500), chromedp.Navigate("http://"+ops+"/#tenant=shop"))
	says(t, ctx, "#keys tr", `\x01db\x023plain`)
	says(t, ctx, "#unordered", "not in order")
	picture(t, ctx, "unordered")
	do(t, ctx, click("#reverse input"))
	says(t, ctx, "#browse-error", "coordinator upgrade finish")
	waitFor(t, ctx, `!document.getElementById('keys').checkVisibility()`)
	do(t, ctx, enter("tenant", "x"))
	says(t, ctx, "#browse-error", "not found")
}
