package console

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// condition is a row of the filter bar, as somebody types it.
type condition struct{ field, operator, value string }

// filter fills the filter bar of a folder that was just opened, and submits it.
func (d *desk) filter(t *testing.T, conditions ...condition) {
	t.Helper()
	for i, c := range conditions {
		if i > 0 {
			d.press(t, "#add-condition")
		}
		d.fill(t, ".condition:last-child [name=field]", c.field)
		d.fill(t, ".condition:last-child [name=operator]", c.operator)
		d.fill(t, ".condition:last-child [name=value]", c.value)
	}
	d.press(t, "#find")
}

// commandFinds gives the page's command line to a shell, and checks that it prints the keys of the table.
func (d *desk) commandFinds(t *testing.T) {
	t.Helper()
	line := evaluate[string](t, d.ctx, `document.getElementById('command').textContent`)
	const function = `coordinator() { shift; "$PROGRAM" query -addr "$ADDRESS" -token-file "$TOKEN" "$@"; }; `
	shell := exec.Command("sh", "-c", function+line)
	shell.Dir = t.TempDir()
	shell.Env = append(os.Environ(), "PROGRAM="+binary, "ADDRESS="+d.grpc, "TOKEN="+fileWith(t, d.admin))
	var complaints strings.Builder
	shell.Stderr = &complaints
	out, err := shell.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", line, err, &complaints)
	}

	var printed []string
	for row := range strings.Lines(string(out)) {
		key, _, _ := strings.Cut(row, "\t")
		printed = append(printed, key)
	}
	shown := evaluate[[]string](t, d.ctx, `[...document.querySelectorAll('#keys a')].map((a) => a.dataset.key)`)
	if !slices.Equal(printed, shown) {
		t.Errorf("%s prints %q, but the page shows %q", line, printed, shown)
	}
}

func TestFilterBar(t *testing.T) {
	const hostileFolder = `-it's $(x) "*"/`
	const hostileText = "'; echo `id` $HOME \\ \"!\" " + markup
	values := tickets()
	values["item/a"] = `{"n":9007199254740992,"code":"42","tags":["x"],"at":{"city":"Biel, BE"}}`
	values["item/b"] = `{"n":9007199254740993,"code":42,"tags":["x","y"],"at":{"city":"Oslo"}}`
	values["item/c"] = `{"n":0.1,"code":"042","done":true}`
	values["item/d"] = `{"n":0.10000000000000000001,"code":"","a.b":1}`
	values["order/a"] = `{"items":[{"sku":"fig","sizes":[1]},{"sku":"plum"}],"tags":["x"]}`
	values["order/b"] = `{"items":[{"sku":"fig"}],"zip":"8001"}`
	values[hostileFolder+"a"] = fmt.Sprintf(`{"it's $x!":%s,"__proto__":"a\u202eb","a=b":1}`, asJSON(hostileText))
	values[hostileFolder+"b"] = `{}`
	d := newDesk(t, values)
	d.createIndex(t, "ticket/", "status", "opened")
	open := condition{"status", "=", "open"}

	t.Run("an index gives the matches, their count and the command", func(t *testing.T) {
		d.open(t, "ticket/")
		d.fill(t, "#query [name=order]", "opened")
		d.press(t, "#query [name=reverse]")
		d.filter(t, open, condition{"priority", ">=", "3"})
		d.shows(t, "#count", "20 matches · by the index ticket/ status opened · visited 60 entries")
		d.shows(t, "#keys tr:nth-child(-n+2) a", "116", "110")
		d.copies(t, "#copy-command",
			`coordinator query -tenant shop -order-by opened -reverse ticket/ 'status="open"' 'priority>=3'`)
		d.commandFinds(t)

		d.open(t, "ticket/")
		d.fill(t, "#query [name=order]", "opened")
		d.filter(t, open, condition{"priority", ">=", "3"})
		says(t, d.ctx, "#count", "20 matches ·")
		d.press(t, `#keys [data-key="ticket/=b26"]`)
		says(t, d.ctx, "#value", "subject")
		picture(t, d.ctx, "data")
	})

	t.Run("the count includes later pages, and no URL has a value", func(t *testing.T) {
		d.intercept(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.Contains(r.URL.RawQuery, "open") || r.URL.Query().Has("page_token") {
				t.Errorf("the page asks for %s", r.URL)
			}
			return false
		})
		d.open(t, "ticket/")
		d.filter(t, open)
		says(t, d.ctx, "#count", "60 matches ·")
		d.press(t, "#next")
		d.shows(t, "#keys a", numbers(102, 120, 2)...)
		d.press(t, "#keys a")
		says(t, d.ctx, "#value", "subject")
		d.shows(t, "#rows, #count b", "60 matches", "51–60")
		links := evaluate[string](t, d.ctx, `[location, ...document.links].map((l) => l.hash).join()`)
		if strings.Contains(links, "open") {
			t.Errorf("the page has the links %s", links)
		}
		d.press(t, "#clear")
		d.shows(t, "#keys a", numbers(1, 50, 1)...)
	})

	t.Run("a reload and the history keep the filter and its page, and another tab has neither", func(t *testing.T) {
		isAtThirdPage := func() {
			t.Helper()
			d.shows(t, "#rows, #count b", "120 matches", "101–120")
			waitFor(t, d.ctx, `document.querySelector('.condition [name=value]').value === 'open, closed'`)
		}
		d.open(t, "ticket/")
		d.filter(t, condition{"status", "in", "open, closed"})
		d.shows(t, "#rows", "1–50")
		d.press(t, "#next")
		d.shows(t, "#rows", "51–100")
		d.press(t, "#next")
		isAtThirdPage()
		d.press(t, "#keys a")
		says(t, d.ctx, "#value", "subject")

		do(t, d.ctx, chromedp.Reload())
		isAtThirdPage()
		d.press(t, "#path a:first-child")
		says(t, d.ctx, "#keys .folder", "item/")
		do(t, d.ctx, execute(`history.back()`))
		isAtThirdPage()
		kept := evaluate[string](t, d.ctx, `location + JSON.stringify(history.state)`)
		if strings.Contains(kept, "open") {
			t.Errorf("the history has %s", kept)
		}

		do(t, d.ctx, execute(`for (const name of Object.keys(sessionStorage)) {
			if (name !== 'token') sessionStorage.removeItem(name);
		}`), chromedp.Reload())
		says(t, d.ctx, "#notice", "This is the whole folder")
		d.shows(t, "#rows, #count b", "1–50")
	})

	t.Run("digits without a match get a hint to quote them", func(t *testing.T) {
		d.open(t, "order/")
		d.filter(t, condition{"zip", "=", "8001"})
		d.press(t, "#scan")
		says(t, d.ctx, "#browse-empty", `put the value in quotes: "8001"`)
		d.filter(t, condition{"zip", "=", `"8001"`})
		d.press(t, "#scan")
		d.shows(t, "#keys a", "b")
	})

	t.Run("without a condition, all documents are counted", func(t *testing.T) {
		d.open(t, "ticket/")
		d.filter(t)
		says(t, d.ctx, "#count", "120 matches · by the index")
		d.shows(t, "#keys a", numbers(1, 50, 1)...)
		d.shows(t, "#command", "coordinator query -tenant shop -count ticket/")
	})

	t.Run("fields in arrays of objects are suggested", func(t *testing.T) {
		d.open(t, "order/")
		waitFor(t, d.ctx, `[...document.getElementById('field-names').options].map((o) => o.value).join() ===
			'items[].sku,tags[],zip'`)
	})

	t.Run("without an index, a scan is offered", func(t *testing.T) {
		d.open(t, "ticket/")
		d.fill(t, "#query [name=order]", "-opened")
		d.filter(t, condition{"customer", "=", "Ada"})
		d.shows(t, "#index-advice code", "coordinator index create -tenants shop ticket/ customer opened")
		inspect(t, d.ctx, "no-index")
		d.press(t, "#scan")
		says(t, d.ctx, "#count", "13 matches · scanned")
		newestFirst := numbers(9, 120, 9)
		slices.Reverse(newestFirst)
		d.shows(t, "#keys a", newestFirst...)
		d.commandFinds(t)
	})

	t.Run("a field's name becomes no flag of the advised command", func(t *testing.T) {
		d.open(t, "item/")
		d.filter(t, condition{"-h", "=", "1"})
		d.shows(t, "#index-advice code", "coordinator index create -tenants shop -- item/ -h")
	})

	t.Run("values mean the same here and in a shell", func(t *testing.T) {
		for _, c := range []struct {
			folder string
			condition
			want string
		}{
			{"item/", condition{"n", "=", "9007199254740993"}, "b"},
			{"item/", condition{"n", "<=", "0.1"}, "c"},
			{"item/", condition{"n", "in", "0.10000000000000000001, 9007199254740992"}, "a d"},
			{"item/", condition{"code", "in", `"42", 042, ""`}, "a c d"},
			{"item/", condition{"code", "starts_with", "4"}, "a"},
			{"item/", condition{"code", "ends_with", "42"}, "a c"},
			{"item/", condition{"code", "not_in", `42, ""`}, "a c"},
			{"item/", condition{"at.city[nocase]", "contains", "SL"}, "b"},
			{"item/", condition{`["a.b"]`, "=", "1"}, "d"},
			{"item/", condition{"done", "!=", "null"}, "c"},
			{"item/", condition{"tags[]", "=", "y"}, "b"},
			{"item/", condition{"at.city", "in", `["Biel, BE", "Bern"]`}, "a"},
			{"item/", condition{"code", "=", "{}"}, ""},
			{"item/", condition{"code", "in", strings.Repeat("1, ", 255) + "42"}, "b"},
			{"order/", condition{"items[].sku", "=", "plum"}, "a"},
			{hostileFolder, condition{"it's $x!", "=", hostileText}, "a"},
			{hostileFolder, condition{"__proto__", "=", "a\u202eb"}, "a"},
		} {
			d.open(t, c.folder)
			d.filter(t, c.condition)
			d.press(t, "#scan")
			want := strings.Fields(c.want)
			waitFor(t, d.ctx, `/^\d+ match(es)? · scanned/.test(document.getElementById('count').textContent)`)
			d.shows(t, "#keys a", want...)
			d.commandFinds(t)
			d.hasNoMarkup(t)
		}
		inspect(t, d.ctx, "matches")
	})

	t.Run("conditions can be alternatives, or hold in one element", func(t *testing.T) {
		fig := condition{"items[].sku", "=", "fig"}
		for _, c := range []struct {
			match      string
			conditions []condition
			want       string
		}{
			{"any", []condition{{"zip", "=", `"8001"`}, {"zip", "=", "null"}}, "a b"},
			{"all", []condition{fig, {"items[].sku", "starts_with", "p"}}, "a"},
			{"element", []condition{fig, {"items[].sku", "starts_with", "p"}}, ""},
			{"element", []condition{fig, {"tags[]", "contains", "x"}, {"zip", "=", "null"}}, "a"},
		} {
			d.open(t, "order/")
			d.fill(t, "#query [name=match]", c.match)
			d.filter(t, c.conditions...)
			d.press(t, "#scan")
			waitFor(t, d.ctx, `/^\d+ match(es)? · scanned/.test(document.getElementById('count').textContent)`)
			d.shows(t, "#keys a", strings.Fields(c.want)...)
			d.commandFinds(t)
		}
	})

	t.Run("a field that the command would misread gets no command", func(t *testing.T) {
		d.open(t, hostileFolder)
		d.filter(t, condition{"a=b", "=", "1"})
		d.press(t, "#scan")
		d.shows(t, "#command, #keys a", "a")
		says(t, d.ctx, "#no-command", "no command line")
	})

	t.Run("bad input gets a reason, and no rows", func(t *testing.T) {
		for reason, conditions := range map[string][]condition{
			"needs a field":            {{"", "=", "open"}},
			"value for status is miss": {{"status", "=", " "}},
			"do not match":             {{"status", "=", `"open`}},
			"is malformed":             {{"a..b", "=", "1"}},
			"does not exist":           {{"opened", ">", "2026-02-30T12:00"}},
			"type a time as":           {{"opened", ">", "2026-05-01 12:00:00 UTC"}},
			"type a number as":         {{"priority", ">", ".5"}},
			"twice":                    {open, {"status", "=", "closed"}},
		} {
			d.open(t, "ticket/")
			d.filter(t, conditions...)
			says(t, d.ctx, "#browse-error", reason)
			d.shows(t, "#keys a, #count")
		}
	})
}

func TestWastefulFilterShowsItsAdvice(t *testing.T) {
	values := map[string]string{}
	for i := range 1500 {
		values[fmt.Sprintf("member/%04d", i)] = fmt.Sprintf(`{"team":"red","user":%d}`, i)
	}
	d := newDesk(t, values)
	d.createIndex(t, "member/", "team")

	d.open(t, "member/")
	d.filter(t, condition{"team", "=", "red"}, condition{"user", "=", "1499"})
	d.shows(t, "#count", "1 match · by the index member/ team · visited 1,500 entries")
	says(t, d.ctx, "#advice code", "coordinator index create -tenants shop member/ team user")
	inspect(t, d.ctx, "advice")
}

func TestTokenForOnePrefixFindsOnlyItsDocuments(t *testing.T) {
	d := newDesk(t, map[string]string{
		"user/=a7/ticket/=b16": `{"status":"open"}`,
		"user/=a7/ticket/=b17": `{"status":"closed"}`,
		"user/=a8/ticket/=b16": `{"status":"open","secret":1}`,
	})
	d.createIndex(t, "user/*/ticket/", "status")
	token, _ := d.sign(t, "-tenant", "shop", "-read", "user/=a7/")
	d.useToken(t, token)

	d.open(t, "")
	d.shows(t, "#views a, #keys a, #find", "Data", "user/7/")
	do(t, d.ctx, enter("prefix", "user/7/ticket/16\r"))
	d.shows(t, "#stored-key", "user/=a7/ticket/=b16")

	d.search(t, "user/7/ticket/")
	d.shows(t, "#keys a", "16", "17")
	do(t, d.ctx, chromedp.Focus(chromedp.CSS(".condition input")), chromedp.KeyEvent("status\t\tclosed\r"))
	says(t, d.ctx, "#count", "1 match · by the index")
	d.shows(t, "#keys a", "17")

	d.search(t, "user/8/ticket/16")
	says(t, d.ctx, "#browse-error", "forbidden")
	d.shows(t, "#keys a, #find")
}
