package console

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// A key is read from three replicas, at different widths and in both colour schemes.
func TestKeyOnThreeReplicas(t *testing.T) {
	grpc := freeAddress(t)
	ops := freeAddress(t)
	start(t, "-dev", "-data", t.TempDir(), "-listen", grpc, "-ops-listen", ops)
	client(t, "put", "-addr", grpc, "cart", `<b id="markup">three items</b>`)
	for _, look := range []struct {
		name          string
		width, height int64
		scheme        string
	}{
		{"light-wide", 1400, 1000, "light"},
		{"dark-wide", 1400, 1000, "dark"},
		{"light-narrow", 390, 844, "light"},
		{"dark-narrow", 390, 844, "dark"},
	} {
		t.Run(look.name, func(t *testing.T) {
			ctx := browse(t, "http://"+ops+"/#diagnosis", look.width, look.height, look.scheme)
			// Like an operator.
			err := chromedp.Do(ctx, chromedp.SendKeys(chromedp.CSS("#key-key"), "cart\r"),
				chromedp.WaitVisible(chromedp.CSS("#copies .copy")))
			if err != nil {
				t.Fatal(err)
			}
			waitFor(t, ctx, `document.querySelectorAll('#copies [data-relation=highest]').length === 3`)
			for i := range 3 {
				card := fmt.Sprintf(`document.querySelector('[data-copy=storage-%d]')`, i+1)
				got := evaluate[string](t, ctx, card+`.querySelector('pre').textContent`)
				if got != `<b id="markup">three items</b>` {
					t.Errorf("storage-%d shows %q", i+1, got)
				}
				if text := evaluate[string](t, ctx, card+`.textContent`); !strings.Contains(text, "{coordinator-1:1}") {
					t.Errorf("storage-%d shows no clock: %q", i+1, text)
				}
			}
			// The steps of a read are drawn, each bar within its track.
			err = chromedp.Do(ctx, chromedp.Click(chromedp.CSS("#key-trace")),
				chromedp.WaitVisible(chromedp.CSS("#trace li")))
			if err != nil {
				t.Fatal(err)
			}
			text := evaluate[string](t, ctx, `document.querySelector('#trace > p').textContent`)
			if !strings.Contains(text, "Read at quorum: found, in ") {
				t.Errorf("the read: %q", text)
			}
			if n := evaluate[int](t, ctx, `document.querySelectorAll('#trace li[data-what=read]').length`); n < 2 {
				t.Errorf("%d reads of replicas are drawn", n)
			}
			if n := evaluate[int](t, ctx, `[...document.querySelectorAll('#trace .bar')].filter((b) => {
				const bar = b.getBoundingClientRect(), track = b.parentElement.getBoundingClientRect();
				return bar.width < 2 || track.width < 90 || bar.left < track.left - 4 || bar.right > track.right + 4;
			}).length`); n != 0 {
				t.Errorf("%d bars are not on their tracks", n)
			}
			if evaluate[bool](t, ctx, `!!document.getElementById('markup')`) {
				t.Error("a value has become markup")
			}
			if n := evaluate[int](t, ctx, `document.querySelectorAll('#ring path[data-node]').length`); n != 3 {
				t.Errorf("the ring has %d nodes", n)
			}
			if !evaluate[bool](t, ctx, `!!document.getElementById('ring-key')`) {
				t.Error("the key has no place on the ring")
			}
			checkWidth(t, ctx)
			light := evaluate[string](t, ctx, `getComputedStyle(document.body).backgroundColor`) == "rgb(245, 246, 248)"
			if light != (look.scheme == "light") {
				t.Error("the colours are those of the other scheme")
			}
			picture(t, ctx, "key-"+look.name)
		})
	}
}

// A shown key is updated when it changes, and so is the next one.
func TestShownKeyIsUpdated(t *testing.T) {
	grpc := freeAddress(t)
	ops := freeAddress(t)
	start(t, "-dev", "-data", t.TempDir(), "-listen", grpc, "-ops-listen", ops)
	client(t, "put", "-addr", grpc, "cart", "first")
	ctx := browse(t, "http://"+ops+"/#diagnosis", 1400, 1000, "light")
	shows := func(value string) {
		t.Helper()
		waitFor(t, ctx, fmt.Sprintf(
			`[...document.querySelectorAll('#copies pre')].filter((e) => e.textContent === %q).length === 3`, value))
	}
	for _, key := range []string{"cart", "other"} {
		err := chromedp.Do(ctx, chromedp.SetValue(chromedp.CSS("#key-key"), key),
			chromedp.SendKeys(chromedp.CSS("#key-key"), "\r"))
		if err != nil {
			t.Fatal(err)
		}
		for _, value := range []string{"second", "third"} {
			client(t, "put", "-addr", grpc, key, value)
			shows(value)
		}
	}
}

func TestAbsentKeyIsShownWhereItWouldBe(t *testing.T) {
	d := newDesk(t, map[string]string{"present": "1", "deleted": "1"})
	d.run(t, "delete", "deleted")
	for key, want := range map[string][]string{
		"present": {"3 of 3", "nodes hold it"},
		"deleted": {"3 of 3", "would hold it", "This key is absent: it was deleted."},
		"never":   {"3 of 3", "would hold it", "This key is absent."},
	} {
		d.visit(t, "diagnosis?tenant=shop&key="+key)
		d.shows(t, "#ring text, #key-absent", want...)
		picture(t, d.ctx, "diagnosis-"+key)
	}
}

func TestAbsentKeyLeadsToItsOtherSpelling(t *testing.T) {
	d := newDesk(t, map[string]string{"user/=a1": "Ada"})
	d.visit(t, "diagnosis?tenant=shop&key=user/1")
	d.shows(t, "#key-absent", "This key is absent. But user/=a1 exists.")
	inspect(t, d.ctx, "other-spelling")
	d.press(t, "#key-absent a")
	d.shows(t, "#copies pre", "Ada", "Ada", "Ada")
}

// Every listed key can be read and chosen, whatever its name and its type.
func TestUnusualKeys(t *testing.T) {
	grpc := freeAddress(t)
	ops := freeAddress(t)
	start(t, "-dev", "-data", t.TempDir(), "-listen", grpc, "-ops-listen", ops)
	file := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(file, []byte(`{"key_base64":"/w==","value":"not text"}
{"key":"a\nb","value":"line break"}
{"key":"a\\x0ab","value":"backslash"}
{"key":"a\u202eb","value":"direction"}
{"key":"a\\u{202e}b","value":"its escape"}
{"key":"user","type":"hash","members":{"name":"Ada"},"expires_at_ms":4102444800000}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	client(t, "load", "-addr", grpc, file)
	ctx := browse(t, "http://"+ops+"/#data", 1280, 800, "light")
	for label, want := range map[string][]string{
		`\x01%\x02%FF`:  {"not text"},
		`a\x0ab`:        {"line break"},
		`a\x5cx0ab`:     {"backslash"},
		`a\u{202e}b`:    {"direction"},
		`a\x5cu{202e}b`: {"its escape"},
		`user`:          {"hash", `{"name":"Ada"}`, "2100-01-01 00:00:00Z"},
	} {
		button := fmt.Sprintf(`[...document.querySelectorAll('#keys a')].find((b) => b.textContent === %q)`, label)
		do(t, ctx, view("data"))
		waitFor(t, ctx, "!!"+button)
		do(t, ctx, execute(button+".click()"))
		says(t, ctx, "#value-card", want[0])
		do(t, ctx, click("#replicas"))
		for _, text := range want {
			waitFor(t, ctx, fmt.Sprintf(`document.getElementById('copies').textContent.includes(%q)`, text))
		}
	}
}
