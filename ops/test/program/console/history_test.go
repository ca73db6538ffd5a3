package console

import (
	"testing"

	"github.com/chromedp/chromedp"
)

func TestBackUndoesOneStep(t *testing.T) {
	d := newDesk(t, tickets())
	d.createIndex(t, "ticket/", "status")
	const place = "#path a:last-child, #count b, #rows, #stored-key"
	openSecondPageOfMatches := func(t *testing.T) {
		t.Helper()
		d.open(t, "ticket/")
		d.filter(t, condition{"status", "=", "open"})
		d.shows(t, place, "ticket", "60 matches", "1–50")
		d.press(t, "#next")
		d.shows(t, place, "ticket", "60 matches", "51–60")
	}

	t.Run("a typed search is one step", func(t *testing.T) {
		openSecondPageOfMatches(t)
		d.fill(t, "#browse [name=prefix]", "ticket/16")
		d.shows(t, "#keys a", "16")
		d.fill(t, "#browse [name=prefix]", "ticket/17")
		d.shows(t, "#keys a", "17")
		d.press(t, "#browse button")
		d.shows(t, "#stored-key", "ticket/=b17")
		d.back(t)
		d.shows(t, place, "ticket", "60 matches", "51–60")
		d.hasValue(t, ".condition [name=value]", "open")
	})

	t.Run("a filter, its page and its end are a step each", func(t *testing.T) {
		openSecondPageOfMatches(t)
		d.press(t, "#clear")
		d.shows(t, place, "ticket", "1–50")
		d.back(t)
		d.shows(t, place, "ticket", "60 matches", "51–60")
		d.back(t)
		d.shows(t, place, "ticket", "60 matches", "1–50")
		d.back(t)
		d.shows(t, place, "ticket", "1–50")
		d.hasValue(t, ".condition [name=value]", "")
		do(t, d.ctx, execute(`history.go(2)`))
		d.shows(t, "#keys a", numbers(102, 120, 2)...)
	})

	t.Run("a page of a folder is a step", func(t *testing.T) {
		d.open(t, "ticket/")
		d.press(t, "#next")
		d.shows(t, place, "ticket", "51–100")
		d.back(t)
		d.shows(t, place, "ticket", "1–50")
	})

	t.Run("a new key is a step", func(t *testing.T) {
		d.open(t, "ticket/")
		d.press(t, "#new")
		d.shows(t, "#value-name", "New key")
		d.back(t)
		d.shows(t, place+", #value-name", "ticket", "1–50")
	})

	t.Run("a filter closes the card, and Back opens it again", func(t *testing.T) {
		d.open(t, "ticket/")
		d.press(t, "#keys a")
		d.shows(t, "#stored-key", "ticket/=a1")
		d.filter(t, condition{"status", "=", "open"})
		d.shows(t, place, "ticket", "60 matches", "1–50")
		d.back(t)
		d.shows(t, place, "ticket", "1–50", "ticket/=a1")
	})

	t.Run("a reload keeps the period of the charts, and the order of requests", func(t *testing.T) {
		d.visit(t, "overview")
		d.press(t, `#period [value="900"] + span`)
		do(t, d.ctx, chromedp.Reload())
		d.shows(t, "#period :checked + span", "15 min")

		d.visit(t, "diagnosis")
		do(t, d.ctx, chromedp.SendKeys(chromedp.CSS("#requests-order"), "d"), chromedp.Reload())
		d.hasValue(t, "#requests-order", "took_ms")
		d.back(t)
		d.hasValue(t, "#requests-order", "last")
	})
}
