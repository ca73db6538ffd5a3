package console

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// tickets returns 120 documents, with keys from parts. Those with even numbers are open.
func tickets() map[string]string {
	subjects := []string{
		"Cannot reset my password", "Invoice has the wrong address", "Parcel arrived damaged", "Export takes too long",
		"Refund for order 4711", "Add a second user", "Card was charged twice",
	}
	customers := strings.Fields("Ada Alan Barbara Donald Edsger Grace Ken Leslie Radia")
	values := map[string]string{}
	for i := 1; i <= 120; i++ {
		digits := strconv.Itoa(i)
		values[fmt.Sprintf("ticket/=%c%s", 'a'+len(digits)-1, digits)] = fmt.Sprintf(
			`{"subject":%q,"status":%q,"priority":%d,"customer":%q,"opened":"2026-05-%02dT%02d:30:00Z"}`,
			subjects[i%len(subjects)], []string{"open", "closed"}[i%2], 1+i%3, customers[i%len(customers)],
			1+i/8, 9+i%8)
	}
	return values
}

// numbers returns first, first+step and so on, up to last.
func numbers(first, last, step int) (all []string) {
	for i := first; i <= last; i += step {
		all = append(all, strconv.Itoa(i))
	}
	return all
}

func TestDocumentsAreATable(t *testing.T) {
	values := tickets()
	values["exact/1"] = `{"id": 9007199254740993, "price": 0.10000000000000000001, "more": {"n": [1e400, 1.50]}}`
	values["exact/2"] = `{"id": 1, "id": -9223372036854775809, "price": "1.50", "more": null, "rare": 1}`
	values["exact/3"] = `{}`
	values["exact/4"] = `{"id": broken`
	values["hostile/"+markup] = fmt.Sprintf(`{%s: %[1]s, "__proto__": "a\u202eb", "": "", "\",}": "\",}", "long": %q}`,
		asJSON(markup), strings.Repeat("x", 5000))
	values["plain/1"] = "text"
	values["plain/2"] = "[1]"
	values["plain/3"] = `{"a":1}`
	values["short/binary"] = "\x00\x01"
	values["short/counter"] = "42"
	values["short/long"] = strings.Repeat("x", 101)
	values["short/markup"] = markup
	prose := []string{"می\u200cخواهم", "👩\u200d💻 🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f", "a\nb"}
	for i, text := range prose {
		values[fmt.Sprint("prose/", i)] = `{"text":` + asJSON(text) + `}`
		values[fmt.Sprint("lines/", i)] = text
	}
	values["named/"+prose[0]] = "1"
	values["escaped/1"] = `{"to":{"city":"Z\u00fcrich"},"raw":"\\u00fc \ud83d\ude00 \ud83d \u0022 \u202e"}`
	values["counter/visits-of-the-start-page"] = "9223372036854775807"
	values["counter/a"] = "1234567"
	values["large/1"] = strings.Repeat("x", 100_000)
	d := newDesk(t, values)

	t.Run("each common field has a column", func(t *testing.T) {
		d.open(t, "ticket/")
		d.shows(t, "#keys th", "name", "subject", "status", "priority", "customer", "opened", "changed")
		d.shows(t, "#keys tr:first-child td:not(.n)",
			"1", "Invoice has the wrong address", "closed", "2", "Alan", "2026-05-01T10:30:00Z")
	})

	t.Run("pages turn both ways", func(t *testing.T) {
		d.open(t, "ticket/")
		d.press(t, "#next")
		d.shows(t, "#keys a", numbers(51, 100, 1)...)
		d.press(t, "#next")
		d.shows(t, "#keys a", numbers(101, 120, 1)...)
		d.shows(t, "#rows, #pages :disabled", "101–120", "Next")
		d.press(t, "#previous")
		d.shows(t, "#keys a", numbers(51, 100, 1)...)
	})

	t.Run("an edit shows in its row, on the same page", func(t *testing.T) {
		d.open(t, "ticket/")
		d.press(t, "#next")
		d.press(t, `#keys tr:has([data-key="ticket/=b60"]) td.field`)
		d.press(t, "#edit")
		d.fill(t, "#editor textarea", `{"status":"edited"}`)
		d.press(t, "#save")
		says(t, d.ctx, "#keys tr:has([aria-current])", "edited")
	})

	t.Run("numbers keep every digit", func(t *testing.T) {
		d.open(t, "exact/")
		d.shows(t, "#keys th.field", "id", "price", "more")
		d.shows(t, "#keys td.field", slices.Concat(
			[]string{"9007199254740993", "0.10000000000000000001", `{"n":[1e400,1.50]}`},
			[]string{"-9223372036854775809", "1.50", "null"},
			make([]string, 6))...)
	})

	t.Run("hostile names and values stay text", func(t *testing.T) {
		d.open(t, "hostile/")
		d.shows(t, "#keys th.field", markup, "__proto__", `""`, `",}`, "long")
		d.shows(t, "#keys td:not(.n)", markup, markup, `a\u{202e}b`, `""`, `",}`, strings.Repeat("x", 200)+"…")
		d.hasNoMarkup(t)
		inspect(t, d.ctx, "hostile")
	})

	t.Run("prose keeps its joiners and line breaks", func(t *testing.T) {
		d.open(t, "prose/")
		d.shows(t, "#keys td.field", prose...)
		inspect(t, d.ctx, "prose")
		d.open(t, "lines/")
		d.shows(t, "#keys .short-text", prose...)
		d.open(t, "named/")
		d.shows(t, "#keys a", prose[0])
		d.visit(t, "diagnosis?tenant=shop&key=lines/0")
		d.shows(t, "#copies .copy:first-child pre", prose[0])
	})

	t.Run("a record is read and edited without needless escapes", func(t *testing.T) {
		d.open(t, "escaped/")
		says(t, d.ctx, "#keys td", `{"city":"Zürich"}`)
		d.press(t, "#keys a")
		d.shows(t, "#value .json-string", `"Zürich"`, `"\\u00fc 😀 \ud83d \" \u202e"`)
		d.press(t, "#edit")
		d.holds(t, `{
  "to": {
    "city": "Zürich"
  },
  "raw": "\\u00fc 😀 \ud83d \" \u202e"
}`)
	})

	t.Run("on a phone, a counter has one line, which nothing covers", func(t *testing.T) {
		d.open(t, "counter/")
		inspect(t, d.ctx, "counters")
		do(t, d.ctx, chromedp.EmulateViewport(375, 700))
		defer do(t, d.ctx, chromedp.EmulateViewport(1280, 800))
		waitFor(t, d.ctx, `[...document.querySelectorAll('#keys .short-text')].every((value) => {
			value.scrollIntoView();
			const [line, more] = value.getClientRects(), name = value.closest('tr').cells[0].getBoundingClientRect();
			return !more && name.width > 100 && (name.right <= line.left || name.bottom <= line.top);
		})`)
	})

	t.Run("a link, a reload and the history keep the page", func(t *testing.T) {
		d.open(t, "ticket/")
		for _, rows := range []string{"51–100", "101–120"} {
			d.press(t, "#next")
			d.shows(t, "#rows", rows)
		}
		link := evaluate[string](t, d.ctx, `location.hash.slice(1)`)
		do(t, d.ctx, chromedp.Reload())
		d.shows(t, "#keys a", numbers(101, 120, 1)...)
		d.press(t, "#path a:first-child")
		says(t, d.ctx, "#keys .folder", "plain/")
		do(t, d.ctx, execute(`history.back()`))
		d.shows(t, "#keys a", numbers(101, 120, 1)...)

		d.visit(t, link)
		d.shows(t, "#keys a", numbers(101, 120, 1)...)
		d.press(t, "#previous")
		d.shows(t, "#keys a", numbers(51, 100, 1)...)
		d.visit(t, "data?tenant=shop&prefix=ticket/&skip=5000")
		d.shows(t, "#browse-empty", "There are no more keys.")
	})

	t.Run("a folder with few documents stays a list", func(t *testing.T) {
		d.open(t, "plain/")
		d.shows(t, "#keys th", "name", "value", "expires in", "changed")
	})

	t.Run("a list shows short texts, and the size of other values", func(t *testing.T) {
		d.open(t, "short/")
		d.shows(t, "#keys td:nth-child(2)", "2 B", "42", "101 B", markup)
		d.hasNoMarkup(t)
		inspect(t, d.ctx, "short-texts")
	})

	t.Run("a folder of large values is listed without them", func(t *testing.T) {
		d.intercept(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if query := r.URL.Query(); query.Get("prefix") == "large/" && query.Has("include_values") {
				t.Errorf("the page asks for %s", r.URL)
			}
			return false
		})
		d.open(t, "large/")
	})
}
