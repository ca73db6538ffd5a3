package console

import (
	"net/http"
	"strings"
	"testing"
)

func TestPanelsShowWhatIsSelectedNow(t *testing.T) {
	d := newDesk(t, map[string]string{"ticket/=b17": "seventeen", "note/left": "old", "note/open": "old"})

	t.Run("a search for an absent key closes the card", func(t *testing.T) {
		d.open(t, "")
		d.search(t, "ticket/17")
		d.shows(t, "#value", "seventeen")
		d.search(t, "ticket/999")
		d.shows(t, "#browse-empty, #value, #edit, #delete", "No keys match.")
		picture(t, d.ctx, "absent")
	})

	t.Run("a search that fails closes the card", func(t *testing.T) {
		d.open(t, "")
		d.search(t, "ticket/17")
		d.shows(t, "#value", "seventeen")
		d.intercept(t, func(w http.ResponseWriter, _ *http.Request) bool {
			http.Error(w, `{"error":"refused"}`, http.StatusForbidden)
			return true
		})
		d.search(t, "ticket/18")
		d.shows(t, "#browse-error, #value", "refused")
	})

	t.Run("a return to the view renews the rows and the card", func(t *testing.T) {
		d.visit(t, "data?tenant=shop&prefix=note/left&key=note/left")
		d.shows(t, "#keys .short-text, #value", "old", "old")
		d.press(t, "a[data-view=overview]")
		says(t, d.ctx, "#nodes", "storage-1")
		d.run(t, "put", "note/left", "new")
		d.press(t, "a[data-view=data]")
		d.shows(t, "#keys .short-text, #value", "new", "new")
	})

	t.Run("a click on the open key's row renews both", func(t *testing.T) {
		d.open(t, "note/open")
		d.press(t, "#keys a")
		d.shows(t, "#keys .short-text, #value", "old", "old")
		d.run(t, "put", "note/open", "new")
		d.press(t, "#keys a")
		d.shows(t, "#keys .short-text, #value", "new", "new")
	})

	t.Run("a trace stands below the replicas of its own key", func(t *testing.T) {
		d.visit(t, "diagnosis?tenant=shop&key=ticket/%3Db17")
		says(t, d.ctx, "#copies", "seventeen")
		d.fill(t, "#key-key", "never")
		d.press(t, "#key-trace")
		says(t, d.ctx, "#trace", "absent")
		d.shows(t, "#key-absent, #copies pre", "This key is absent.")
	})

	t.Run("a tenant never shows the size of the previous one", func(t *testing.T) {
		d.open(t, "")
		says(t, d.ctx, "#usage-card", "The tenant stores")
		d.intercept(t, func(_ http.ResponseWriter, r *http.Request) bool {
			isHeld := strings.HasSuffix(r.URL.Path, "/bank/limits")
			if isHeld {
				<-t.Context().Done()
			}
			return isHeld
		})
		d.fill(t, "#browse [name=tenant]", "bank")
		d.shows(t, "#path a, #usage-card", "bank")
	})
}
