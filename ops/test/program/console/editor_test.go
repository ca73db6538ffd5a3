package console

import (
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// edit opens a key of the folder "note/", and types a new value.
func (d *desk) edit(t *testing.T, name, text string) {
	t.Helper()
	d.open(t, "note/")
	d.press(t, `#keys [data-key="note/`+name+`"]`)
	d.press(t, "#edit")
	d.fill(t, "#editor textarea", text)
}

// holds waits until the editor is open with a text.
func (d *desk) holds(t *testing.T, text string) {
	t.Helper()
	waitFor(t, d.ctx, `[document.querySelector('#editor textarea')].some((e) =>
		!!e?.checkVisibility() && e.value === `+asJSON(text)+`)`)
}

// stores checks the value that the cluster has for a key.
func (g *guarded) stores(t *testing.T, key, want string) {
	t.Helper()
	get := exec.Command(binary, "get", key, "-addr", g.grpc, "-tenant", "shop", "-token-file", fileWith(t, g.admin))
	if got, err := get.Output(); err != nil || string(got) != want {
		t.Errorf("%s is %q, want %q: %v", key, got, want, err)
	}
}

func TestEditor(t *testing.T) {
	values := map[string]string{
		"note/json": `{"a":"b"}`, "note/crlf": "a\r\nb\r\n", "note/mixed": "a\r\nb\nc\rd",
		"user/=b16": `{"email":"a"}`, "user/=b17": `{"email":"b"}`,
	}
	for _, name := range strings.Fields("other away reload token conflict deleted slow fresh") {
		values["note/"+name] = "old"
	}
	d := newDesk(t, values)

	t.Run("an edit outlasts another row, until it is cancelled", func(t *testing.T) {
		d.edit(t, "away", "typed")
		d.press(t, `#keys [data-key="note/other"]`)
		says(t, d.ctx, "#notice", "note/away is not saved")
		d.press(t, `#keys [data-key="note/away"]`)
		d.holds(t, "typed")
		d.press(t, "#cancel")
		d.press(t, "#edit")
		d.holds(t, "old")
	})

	t.Run("an edit and a new key outlast a reload", func(t *testing.T) {
		d.edit(t, "reload", "typed")
		do(t, d.ctx, chromedp.Reload())
		d.holds(t, "typed")
		d.press(t, "#save")
		d.shows(t, "#value", "typed")

		d.press(t, "#new")
		d.fill(t, "#editor [name=key]", "note/new")
		d.fill(t, "#editor textarea", "begun")
		do(t, d.ctx, chromedp.Reload())
		d.holds(t, "begun")
		d.press(t, "#save")
		d.shows(t, "#stored-key, #value", "note/new", "begun")
	})

	t.Run("an edit outlasts its token", func(t *testing.T) {
		d.edit(t, "token", "typed")
		d.intercept(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut {
				r.Header.Set("Authorization", "Bearer expired")
			}
			return false
		})
		d.press(t, "#save")
		says(t, d.ctx, "#login", "Sign in")
		d.interceptor.Store(nil)
		d.fill(t, "#token", d.admin)
		d.reloadBy(t, "#login button")
		d.holds(t, "typed")
		d.press(t, "#save")
		d.shows(t, "#value", "typed")
	})

	t.Run("a conflict shows both texts, and only its own button overwrites", func(t *testing.T) {
		d.edit(t, "conflict", "mine")
		d.run(t, "put", "note/conflict", markup)
		for range 2 {
			d.press(t, "#save")
			says(t, d.ctx, "#value-error", "has changed")
		}
		d.shows(t, "#theirs del, #theirs ins", markup, "mine")
		d.holds(t, "mine")
		d.hasNoMarkup(t)
		inspect(t, d.ctx, "conflict")
		d.stores(t, "note/conflict", markup)
		d.press(t, "#overwrite")
		d.shows(t, "#value", "mine")
	})

	t.Run("an edit outlasts its key", func(t *testing.T) {
		d.edit(t, "deleted", "mine")
		d.run(t, "delete", "note/deleted")
		do(t, d.ctx, chromedp.Reload())
		says(t, d.ctx, "#conflict", "was deleted")
		d.press(t, "#overwrite")
		d.shows(t, "#value", "mine")
	})

	t.Run("a slow save shows progress, and its end says what is known", func(t *testing.T) {
		held := make(chan struct{})
		abandoned := make(chan struct{})
		d.edit(t, "slow", "typed")
		d.intercept(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodPut {
				return false
			}
			_, _ = io.Copy(io.Discard, r.Body)
			close(held)
			<-r.Context().Done()
			close(abandoned)
			return true
		})
		d.press(t, "#save")
		d.awaitClosed(t, held)
		d.shows(t, "#save, #cancel, #sending", "Saving…", "Stop waiting", "")
		picture(t, d.ctx, "saving")
		d.press(t, "#cancel")
		d.awaitClosed(t, abandoned)
		says(t, d.ctx, "#value-error", "may have taken effect")
		d.holds(t, "typed")
		d.press(t, "#cancel")
	})

	t.Run("a broken document is saved only after a question", func(t *testing.T) {
		d.edit(t, "json", `{"a":"b}`)
		d.press(t, "#save")
		says(t, d.ctx, "#confirm-text", "no valid JSON")
		inspect(t, d.ctx, "broken")
		d.press(t, "#confirm-text .second")
		d.stores(t, "note/json", `{"a":"b"}`)
		d.press(t, "#save")
		d.press(t, "#save-text")
		d.shows(t, "#value", `{"a":"b}`)
	})

	t.Run("line breaks stay as they were", func(t *testing.T) {
		for name, c := range map[string]struct{ typed, want string }{
			"crlf":  {"a\nnew\nb\n", "a\r\nnew\r\nb\r\n"},
			"mixed": {"a\nB\nc\nd", "a\r\nB\nc\rd"},
		} {
			d.edit(t, name, c.typed)
			d.press(t, "#save")
			says(t, d.ctx, "#notice", "Saved note/"+name)
			d.stores(t, "note/"+name, c.want)
		}
	})

	t.Run("a search renews the open key with its row", func(t *testing.T) {
		d.search(t, "note/fresh")
		d.shows(t, "#value, #keys .short-text", "old", "old")
		d.run(t, "put", "note/fresh", "new")
		d.press(t, "#browse button")
		d.shows(t, "#value, #keys .short-text", "new", "new")
		d.run(t, "put", "note/fresh", "newer")
		d.press(t, "#reload")
		d.shows(t, "#value, #keys .short-text", "newer", "newer")
	})

	t.Run("messages name a key as the page does", func(t *testing.T) {
		d.createIndex(t, "-unique", "user/", "email")
		d.visit(t, "data?tenant=shop&prefix=user/&key=user/%3Db17")
		d.press(t, "#edit")
		d.fill(t, "#editor textarea", `{"email":["a"]}`)
		d.press(t, "#save")
		says(t, d.ctx, "#value-error", `"user/17"`)
		d.fill(t, "#editor textarea", `{"email":"c"}`)
		d.press(t, "#save")
		d.shows(t, "#notice p", "Saved user/17")
	})

	t.Run("signing out asks, and leaves no text behind", func(t *testing.T) {
		d.edit(t, "other", "secret")
		asked := d.questions.Load()
		d.reloadBy(t, "#logout")
		says(t, d.ctx, "#login", "Sign in")
		kept := evaluate[string](t, d.ctx, `JSON.stringify([sessionStorage, localStorage])`)
		if questions := d.questions.Load() - asked; questions != 1 || strings.Contains(kept, "secret") {
			t.Errorf("after %d questions, the browser keeps %s", questions, kept)
		}
	})
}

// reloadBy clicks a button that loads the page again, and waits for the new page.
func (d *desk) reloadBy(t *testing.T, button string) {
	t.Helper()
	if _, err := chromedp.RunResponse(d.ctx, click(button)); err != nil {
		t.Fatal(err)
	}
}
