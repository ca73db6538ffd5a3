package console

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// retype opens a key of the folder "note/" in the editor, and replaces pieces of its text, given in pairs.
func (d *desk) retype(t *testing.T, name string, pairs ...string) {
	t.Helper()
	d.open(t, "note/")
	d.press(t, `#keys [data-key="note/`+name+`"]`)
	d.press(t, "#edit")
	text := evaluate[string](t, d.ctx, `document.querySelector('#editor textarea').value`)
	d.fill(t, "#editor textarea", strings.NewReplacer(pairs...).Replace(text))
}

// losesResponse presses a button whose change takes effect, although the page gets no response.
func (d *desk) losesResponse(t *testing.T, button string) {
	t.Helper()
	coordinator := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: d.ops})
	d.intercept(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodGet {
			return false
		}
		coordinator.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusBadGateway)
		return true
	})
	d.press(t, button)
	says(t, d.ctx, "#value-error", "may have taken effect")
	d.interceptor.Store(nil)
}

func TestEditsKeepUntouchedBytes(t *testing.T) {
	const reversing = "pay \u202egpj.exe \\x41\r\nto Ada"
	d := newDesk(t, map[string]string{
		"note/odd":       ` {"n":1.50, "id" :9007199254740993,"to":"Z\u00FCrich\/1","e":{ },"l":[1,  2]}` + "\n",
		"note/python":    `{"city": "Z\u00fcrich", "tags": ["a"]}`,
		"note/conflict":  `{"status":"open","priority":1,"customer":"Ada"}`,
		"note/deleted":   `{"a":1}`,
		"note/reversing": reversing,
	})

	t.Run("a compact document is indented, and stored as it was", func(t *testing.T) {
		d.retype(t, "odd", `"n": 1.50`, `"n": 2.50`, "Zürich/1", "Zürich/2")
		picture(t, d.ctx, "indented")
		d.press(t, "#save")
		says(t, d.ctx, "#notice", "Saved note/odd")
		d.stores(t, "note/odd", ` {"n":2.50, "id" :9007199254740993,"to":"Z\u00FCrich\/2","e":{ },"l":[1,  2]}`+"\n")
	})

	t.Run("new fields get the document's style", func(t *testing.T) {
		d.retype(t, "python", "\"a\"\n  ]", `"a","b"],"via":"Zürich"`)
		d.press(t, "#save")
		says(t, d.ctx, "#notice", "Saved note/python")
		d.stores(t, "note/python", `{"city": "Z\u00fcrich", "tags": ["a", "b"], "via": "Z\u00fcrich"}`)
	})

	t.Run("any edit keeps its meaning, and no edit keeps every byte", func(t *testing.T) {
		faults := d.await(t, `
			const { fromEditable, toEditable } = await import('./console/editable.js');
			let seed = 1;
			const pick = (...choices) => choices[(seed = seed * 48271 % 2147483647) % choices.length];
			const pieces = ['a', ', ', 'ü', '\\u00fc', '\\/', '/', '\\\\', '\\"', '😁', '\\ud83d\\ude00', '\u202e'];
			const some = (make, between) => Array.from({ length: pick(0, 1, 2, 3) }, make).join(between);
			const spaced = (token) => pick('', '', ' ', '\t') + token + pick('', '', ' ');
			const text = () => spaced('"' + some(() => pick(...pieces), '') + '"');
			const list = (depth) => spaced('[' + some(() => value(depth), ',') + ']');
			const object = (depth) => spaced('{' + some(() => text() + ':' + value(depth), ',') + '}');
			const value = (depth) => pick(text, () => spaced('1.0'), ...(depth ? [list, object] : []))(depth - 1);
			const meaning = (json) => JSON.stringify(JSON.parse(json));
			const faults = [];
			for (let i = 0; i < 500; i++) {
				const original = object(2), typed = toEditable(pick(list, object)(2));
				if (fromEditable(original, toEditable(original)) !== original) faults.push(original);
				if (meaning(fromEditable(original, typed)) !== meaning(typed)) faults.push(original + typed);
			}
			return faults.join('\n');`)
		if faults != "" {
			t.Error(faults)
		}
	})

	t.Run("a conflict marks the lines that differ", func(t *testing.T) {
		d.retype(t, "conflict", "Ada", "Alan")
		d.run(t, "put", "note/conflict", `{"status":"closed","priority":1,"customer":"Ada"}`)
		d.press(t, "#save")
		d.shows(t, "#theirs del", `  "status": "closed",`, `  "customer": "Ada"`)
		d.shows(t, "#theirs ins", `  "status": "open",`, `  "customer": "Alan"`)
		do(t, d.ctx, chromedp.EmulateViewport(1280, 1000))
		inspect(t, d.ctx, "differences")
		d.fill(t, "#editor textarea", `{"status": "closed", "priority": 1, "customer": "Alan"}`)
		d.shows(t, "#theirs ins", `  "customer": "Alan"`)
		d.press(t, "#overwrite")
		says(t, d.ctx, "#notice", "Saved note/conflict")
		d.stores(t, "note/conflict", `{"status":"closed","priority":1,"customer":"Alan"}`)
	})

	t.Run("a draft keeps the style of a document that is gone", func(t *testing.T) {
		d.retype(t, "deleted", `"a": 1`, `"a": 2`)
		d.run(t, "delete", "note/deleted")
		do(t, d.ctx, chromedp.Reload())
		d.press(t, "#overwrite")
		says(t, d.ctx, "#notice", "Saved note/deleted")
		d.stores(t, "note/deleted", `{"a":2}`)
	})

	t.Run("a character that reverses a text is read and edited as an escape", func(t *testing.T) {
		d.visit(t, "data?tenant=shop&prefix=note/&key=note/reversing")
		says(t, d.ctx, "#value", `pay \u{202e}gpj.exe`)
		d.retype(t, "reversing", "Ada", "Alan")
		d.holds(t, `pay \u{202e}gpj.exe \x5cx41`+"\nto Alan")
		d.press(t, "#save")
		says(t, d.ctx, "#notice", "Saved note/reversing")
		d.stores(t, "note/reversing", strings.Replace(reversing, "Ada", "Alan", 1))
	})
}

func TestChangeIsRepeatedAfterALostResponse(t *testing.T) {
	d := newDesk(t, map[string]string{"note/saved": "old", "note/deleted": "old", "note/taken": "same"})

	t.Run("a save", func(t *testing.T) {
		d.edit(t, "saved", "new")
		d.losesResponse(t, "#save")
		d.press(t, "#save")
		d.shows(t, "#value, #value-error, #notice p", "new", "Saved note/saved")
	})

	t.Run("a save that has got an expiry since", func(t *testing.T) {
		d.edit(t, "saved", "newer")
		d.losesResponse(t, "#save")
		d.fill(t, "#editor [name=ttl]", "9h")
		d.press(t, "#save")
		says(t, d.ctx, "#facts", "expires in 9.0 h")
	})

	t.Run("but not somebody else's equal text", func(t *testing.T) {
		d.edit(t, "saved", "newest")
		d.run(t, "put", "note/saved", "newest")
		d.press(t, "#save")
		says(t, d.ctx, "#value-error", "Nothing was saved")
		says(t, d.ctx, "#conflict-cause", "the same text")
		d.press(t, "#cancel")
	})

	t.Run("a new key, which still replaces no other", func(t *testing.T) {
		d.open(t, "note/")
		d.press(t, "#new")
		d.fill(t, "#editor [name=key]", "note/taken")
		d.fill(t, "#editor textarea", "same")
		d.press(t, "#save")
		says(t, d.ctx, "#value-error", "exists already")
		d.fill(t, "#editor [name=key]", "note/created")
		d.losesResponse(t, "#save")
		d.press(t, "#save")
		d.shows(t, "#value, #value-error, #notice p", "same", "Saved note/created")
	})

	t.Run("a deletion", func(t *testing.T) {
		d.visit(t, "data?tenant=shop&prefix=note/&key=note/deleted")
		d.press(t, "#delete")
		d.losesResponse(t, "#confirmed")
		d.press(t, "#delete")
		d.press(t, "#confirmed")
		d.shows(t, "#value, #value-error, #notice p", "Deleted note/deleted")
	})
}
