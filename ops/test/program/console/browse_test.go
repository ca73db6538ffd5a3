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

func do(t *testing.T, ctx context.Context, actions ...action) {
	t.Helper()
	if err := chromedp.Do(ctx, actions...); err != nil {
		t.Fatal(err)
	}
}

func click(selector string) action { return chromedp.Click(chromedp.CSS(selector)) }

func view(name string) action { return click("a[data-view=" + name + "]") }

func enter(field, text string) action {
	return chromedp.SendKeys(chromedp.CSS("#browse [name="+field+"]"), text)
}

// says waits until a visible element contains a text.
func says(t *testing.T, ctx context.Context, selector, text string) {
	t.Helper()
	waitFor(t, ctx,
		fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.checkVisibility() && e.innerText.includes(%q))`,
			selector, text))
}

// listsOrders waits until the listing has exactly the orders from first to last, which may descend.
func listsOrders(t *testing.T, ctx context.Context, first, last int) {
	t.Helper()
	want := fmt.Sprintf("%02d", first)
	for i := first; i != last; {
		i += min(max(last-i, -1), 1)
		want += fmt.Sprintf(",%02d", i)
	}
	waitFor(t, ctx,
		fmt.Sprintf(`[...document.querySelectorAll('#browse-card:not([aria-busy=true]) #keys a')].map((b) => `+
			`b.textContent).join() === %q`, want))
}

func TestKeyBrowser(t *testing.T) {
	grpc := freeAddress(t)
	ops := freeAddress(t)
	api := freeAddress(t)
	start(t, "-dev", "-data", t.TempDir(), "-listen", grpc, "-ops-listen", ops, "-redis-listen", "127.0.0.1:0",
		"-http-listen", api)
	keys := fmt.Sprintf(`{"key":%q,"value":%[1]q}
{"key":"binary","value_base64":"AP8="}
{"key":"hash","type":"hash","members":{"name":"Ada"}}
{"key":"large","value":%q}
{"key":%q,"value":%[3]q}
`, markup, strings.Repeat("x", 5000), "long"+strings.Repeat("g", 1000))
	for i := range 60 {
		keys += fmt.Sprintf(`{"key":"order/%02d","value":"%[1]d items"}`+"\n", i)
	}
	file := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(file, []byte(keys), 0o600); err != nil {
		t.Fatal(err)
	}
	client(t, "load", "-addr", grpc, file)
	client(t, "keys", "-addr", grpc, "-reverse") // This command fails until the nodes have their index.
	ctx := browse(t, "http://"+ops+"/#data", 1280, 1500, "light")
	noMarkup := func() {
		t.Helper()
		if evaluate[bool](t, ctx, `!!document.getElementById('markup')`) {
			t.Error("a name or a value has become markup")
		}
	}
	for key, text := range map[string]string{"binary": "00 ff", "hash": `"name": "Ada"`} {
		do(t, ctx, click("#keys [data-key="+key+"]"))
		says(t, ctx, "#value", text)
		waitFor(t, ctx, `document.getElementById('edit').hidden`)
	}
	says(t, ctx, "#keys tr", "5000 B")
	do(t, ctx, click("#keys [data-key]"))
	says(t, ctx, "#value", markup) // An earlier reload could overtake the link, and load the previous address.
	do(t, ctx, chromedp.Reload())
	says(t, ctx, "#value", markup)
	noMarkup()
	inspect(t, ctx, "keys")

	do(t, ctx, click("#keys .folder"))
	listsOrders(t, ctx, 0, 49)
	do(t, ctx, click("#next"))
	listsOrders(t, ctx, 50, 59)
	do(t, ctx, execute(`history.back()`))
	listsOrders(t, ctx, 0, 49)
	do(t, ctx, execute(`history.back()`))
	says(t, ctx, "#value", markup)
	do(t, ctx, enter("prefix", "order/\r"), click("#range summary"))
	do(t, ctx, enter("start", "order/10"), enter("end", "order/35"), click("#reverse input"))
	listsOrders(t, ctx, 34, 10)
	do(t, ctx, enter("prefix", "none"))
	says(t, ctx, "#browse-empty", "No keys match.")

	// The listing of leases follows their holders.
	do(t, ctx, execute(`location.hash = 'data?show=leases'`))
	says(t, ctx, "#browse-empty", "This tenant has no held leases.")
	response, err := http.Post("http://"+api+"/v1/tenants/default/leases/leader"+url.PathEscape(markup),
		"application/json",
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

// The browser works on the data of an earlier release, and shows errors.
func TestKeyBrowserShowsErrors(t *testing.T) {
	archive, err := zip.OpenReader("../../../../testdata/releases/0.6.0/badger.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	dir := t.TempDir()
	grpc := freeAddress(t)
	ops := freeAddress(t)
	if err := os.CopyFS(dir, archive); err != nil {
		t.Fatal(err)
	}
	start(t, "-dev", "-data", dir, "-listen", grpc, "-ops-listen", ops, "-redis-listen", "127.0.0.1:0",
		"-http-listen", "127.0.0.1:0")
	client(t, "get", "-addr", grpc, "-tenant", "shop", "plain")
	ctx := launch(t) // The function visit would fail on the responses with errors.
	do(t, ctx, chromedp.EmulateViewport(1280, 1500), chromedp.Navigate("http://"+ops+"/#data?tenant=shop"))
	says(t, ctx, "#keys tr", "plain")
	do(t, ctx, enter("tenant", "x"))
	says(t, ctx, "#browse-error", "not found")
	waitFor(t, ctx, `!document.getElementById('keys').checkVisibility()`)
}
