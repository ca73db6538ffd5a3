package console

import (
	"net/http"
	"os"
	"testing"
)

// search types a name, and presses Enter.
func (d *desk) search(t *testing.T, text string) {
	t.Helper()
	d.fill(t, "#browse [name=prefix]", text)
	d.press(t, "#browse button")
}

func TestKeysByTheirParts(t *testing.T) {
	vectors, err := os.ReadFile("../../../../testdata/keys.json")
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]string{}
	for _, key := range []string{
		"ticket/=a9", "ticket/=b16", "ticket/=b17", "ticket/=c160", "ticket/160.pdf", "twin/7", "twin/=a7",
		"user/=a7/note/=-y57", "city/Biel/=a1", "city/Biel~2FBienne", "city/a~00b",
		"day/@2026-03-01T12:00:00.000Z", "day/@2026-03-01T23:30:00.010Z", "day/@2026-03-02T00:00:00.000Z",
		"user/=b11/name", "user/=b25/name", "line/a\nb",
	} {
		values[key] = "value of " + key
	}
	d := newDesk(t, values)

	t.Run("the page agrees with the clients' vectors", func(t *testing.T) {
		faults := d.await(t, `
			const { decodePart, encodePart } = await import('./console/parts.js');
			const { spell } = await import('./console/spelling.js');
			const { keys, refused, foreign } = `+string(vectors)+`;
			const partOf = ({ text, tag, integer, time }) =>
				({ text, tag, integer: integer && BigInt(integer), time: time && new Date(time) });
			const textOf = (parts) => JSON.stringify(parts, (_, v) => (typeof v === 'bigint' ? v + 'n' : v));
			return [
				...keys.filter((v) => v.parts.map(partOf).map(encodePart).join('/') !== v.key),
				...keys.filter((v) => textOf(v.key.split('/').map(decodePart)) !== textOf(v.parts.map(partOf))),
				// The page handles each part alone, so the rules for a whole key do not concern it.
				...refused.filter((v) => /part [12]/.test(v.error) && v.parts.map(partOf).every(encodePart)),
				...foreign.filter((key) => spell(key) !== key),
			].map((v) => JSON.stringify(v)).join('\n');`)
		if faults != "" {
			t.Error(faults)
		}
	})

	t.Run("each vector is found by its spelling and by its stored form", func(t *testing.T) {
		missed := d.await(t, `
			const { findPrefixes } = await import('./console/search.js');
			const { spell } = await import('./console/spelling.js');
			const missed = [];
			for (const { key } of `+string(vectors)+`.keys) {
				const probe = async (prefix) => (key.startsWith(prefix) ? key : undefined);
				for (const typed of [spell(key), key]) {
					const [best] = await findPrefixes(typed, probe);
					if (best.prefix !== key || !best.isKey) missed.push(JSON.stringify({ key, typed, best }));
				}
			}
			return missed.join('\n');`)
		if missed != "" {
			t.Error(missed)
		}
	})

	t.Run("a search opens the key, and its stored form can be copied", func(t *testing.T) {
		d.open(t, "")
		do(t, d.ctx, enter("prefix", "ticket/16\r"))
		d.shows(t, "#value-name, #stored-key, #value", "ticket/16", "ticket/=b16", "value of ticket/=b16")
		d.shows(t, "#keys a", "16")
		d.copies(t, "#copy-key", "ticket/=b16")
	})

	t.Run("a search takes parts as people write them", func(t *testing.T) {
		d.open(t, "")
		for typed, stored := range map[string]string{
			"user/7/note/-42":                   "user/=a7/note/=-y57",
			"user/=a7/note/-42":                 "user/=a7/note/=-y57",
			"city/Biel/Bienne":                  "city/Biel~2FBienne",
			`city/"a\x00b"`:                     "city/a~00b",
			"day/2026-03-01 12:00:00 UTC":       "day/@2026-03-01T12:00:00.000Z",
			"day/2026-03-02 00:30:00.010000+01": "day/@2026-03-01T23:30:00.010Z",
			"day/2026-03-01T19:00-05:00":        "day/@2026-03-02T00:00:00.000Z",
		} {
			d.search(t, typed)
			d.shows(t, "#stored-key", stored)
			d.press(t, "#close")
		}
	})

	t.Run("a day lists its times", func(t *testing.T) {
		d.open(t, "")
		d.search(t, "day/2026-03-01")
		d.shows(t, "#keys a", "2026-03-01 12:00:00 UTC", "2026-03-01 23:30:00.010 UTC")
	})

	t.Run("a day that does not exist finds nothing", func(t *testing.T) {
		d.open(t, "")
		d.search(t, "day/2026-02-29 12:00 UTC")
		d.shows(t, "#browse-empty", "No keys match.")
	})

	t.Run("an integer and a text with one spelling are told apart", func(t *testing.T) {
		d.open(t, "twin/")
		d.shows(t, "#keys a", "7 twin/7", "7 twin/=a7")
		d.search(t, "twin/7")
		d.shows(t, "#stored-key", "twin/7")
		d.press(t, "#other-readings a")
		d.press(t, `#keys [data-key="twin/=a7"]`)
		d.shows(t, "#stored-key", "twin/=a7")
	})

	t.Run("a range takes integers that are no keys", func(t *testing.T) {
		d.open(t, "ticket/")
		d.fill(t, "#browse [name=start]", "ticket/10")
		d.fill(t, "#browse [name=end]", "ticket/100")
		d.shows(t, "#keys a", "16", "17")
	})

	t.Run("a range takes a part that no key has, also before the last part", func(t *testing.T) {
		d.open(t, "user/")
		d.fill(t, "#browse [name=start]", "user/10/")
		d.fill(t, "#browse [name=end]", "user/20/name")
		d.shows(t, "#keys a", "11/")
	})

	t.Run("a range takes a year and a month without keys", func(t *testing.T) {
		d.open(t, "day/")
		d.fill(t, "#browse [name=start]", "day/2026-04")
		d.shows(t, "#browse-empty", "No keys match.")
		d.fill(t, "#browse [name=start]", "day/2026-03-02")
		d.fill(t, "#browse [name=end]", "day/2027")
		d.shows(t, "#keys a", "2026-03-02 00:00:00 UTC")
	})

	t.Run("the clipboard gets no control characters", func(t *testing.T) {
		d.open(t, "line/")
		d.press(t, "#keys a")
		d.copies(t, "#copy-key", `line/a\x0ab`)
	})

	t.Run("a search that opens another key withdraws the question about a deletion", func(t *testing.T) {
		d.open(t, "")
		d.search(t, "ticket/16")
		d.press(t, "#delete")
		d.shows(t, "#doomed", "ticket/16 (ticket/=b16)")
		d.search(t, "ticket/17") // A person would have begun this search before the question.
		d.shows(t, "#doomed, #value", "value of ticket/=b17")
	})

	t.Run("a search that fails in another tenant closes the key", func(t *testing.T) {
		d.open(t, "")
		d.search(t, "ticket/16")
		d.shows(t, "#value", "value of ticket/=b16")
		d.fill(t, "#browse [name=tenant]", "shopp")
		d.shows(t, "#path a, #value, #keys a", "shopp")
		d.fill(t, "#browse [name=tenant]", "shop")
		d.shows(t, "#keys a", "16")
	})

	t.Run("a new key may be made of parts", func(t *testing.T) {
		d.open(t, "user/=a7/note/")
		d.press(t, "#new")
		d.fill(t, "#editor [name=key]", "user/=a7/note/18")
		d.press(t, "#use-parts")
		d.press(t, "#save")
		d.shows(t, "#stored-key", "user/=a7/note/=b18")
		d.shows(t, "#keys a", "-42", "18")
	})

	t.Run("a search that fails does not claim that nothing matches", func(t *testing.T) {
		d.open(t, "")
		d.intercept(t, func(w http.ResponseWriter, r *http.Request) bool {
			isProbe := r.URL.Query().Get("page_size") == "1"
			if isProbe {
				http.Error(w, `{"error":"too few replicas"}`, http.StatusServiceUnavailable)
			}
			return isProbe
		})
		d.search(t, "ticket/16")
		d.shows(t, "#browse-error, #browse-empty, #keys a", "too few replicas")
	})
}
