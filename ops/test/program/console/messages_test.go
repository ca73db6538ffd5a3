package console

import "testing"

func TestMessagesSayWhatToDo(t *testing.T) {
	d := newDevDesk(t, map[string]string{
		"user/ada": `{"email":"a"}`, "user/bob": `{"email":"b"}`, "note/a": "old", "note/b": "old",
	})

	t.Run("a filter that no index can serve", func(t *testing.T) {
		d.open(t, "user/")
		d.fill(t, "#query [name=match]", "any")
		d.filter(t, condition{"email", "=", "a"}, condition{"email", "=", "b"})
		d.shows(t, "#index-advice",
			`No index serves "match any". For either of several values of one field, use "is one of".`)
		picture(t, d.ctx, "any")

		d.open(t, "user/")
		d.filter(t, condition{"email", "contains", "a"})
		says(t, d.ctx, "#index-advice", `An index needs a condition with "is", `)
	})

	t.Run("a value with the word or", func(t *testing.T) {
		d.open(t, "user/")
		d.filter(t, condition{"email", "=", "a or b"})
		d.press(t, "#scan")
		says(t, d.ctx, "#browse-empty", `use "is one of"`)
	})

	t.Run("an expiry is typed as the page shows it", func(t *testing.T) {
		for typed, shown := range map[string]string{
			"7d": "7.0 d", "2.5 d": "2.5 d", "1w 1D": "8.0 d", "9h30m": "9.5 h",
		} {
			d.edit(t, "a", "new")
			d.fill(t, "#editor [name=ttl]", typed)
			d.press(t, "#save")
			says(t, d.ctx, "#facts", "expires in "+shown)
		}
	})

	t.Run("an unclear expiry saves nothing", func(t *testing.T) {
		d.edit(t, "b", "new")
		for _, c := range []struct{ typed, advice string }{
			{"7", "with a unit"}, {"1m", "minutes or months"}, {"-1h", "with a unit"}, {"0s", "above 0"},
			{"1,5h", "with a unit"}, {"3651d", "up to 3650d"}, {"1mo", "with a unit"},
		} {
			d.fill(t, "#editor [name=ttl]", c.typed)
			d.press(t, "#save")
			says(t, d.ctx, "#value-error", c.advice)
		}
		d.press(t, "#cancel")
		d.shows(t, "#value", "old")
	})

	t.Run("a duplicate", func(t *testing.T) {
		d.createIndex(t, "-unique", "user/", "email")
		d.visit(t, "data?tenant=shop&prefix=user/&key=user/bob")
		d.press(t, "#edit")
		d.fill(t, "#editor textarea", `{"email":"a"}`)
		d.press(t, "#save")
		d.shows(t, "#value-error", "Nothing was changed. Another key has the same email, which must be unique. "+
			"Choose another value, or change that key first.")
		picture(t, d.ctx, "duplicate")
		d.press(t, "#cancel")
	})

	t.Run("a save while two nodes are down", func(t *testing.T) {
		d.edit(t, "b", "new")
		d.twoNodes(t, "stop")
		d.press(t, "#save")
		says(t, d.ctx, "#value-error", "Too few storage nodes are available. Try again when they are back.")
	})
}
