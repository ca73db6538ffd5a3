package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
)

func TestTenantsBeyondTheFirstHundred(t *testing.T) {
	d := newDesk(t, map[string]string{"k": "v"})
	d.await(t, `const { request } = await import('./console/api.js');
		const headers = { 'Content-Type': 'application/json' };
		for (let i = 1; i <= 110; i++) {
			const body = JSON.stringify({ tenant_id: 't' + (1000 + i) });
			await request('console/v1/tenants', { method: 'POST', body, headers });
		}
		return '';`)
	d.run(t, "tenant", "set-limits", "t1110", "-stored-bytes", "2000000")
	d.visit(t, "tenants")
	says(t, d.ctx, "#tenants", "search to find further tenants")

	t.Run("a frozen tenant gets its row", func(t *testing.T) {
		d.visit(t, "tenants?tenant=t1110")
		d.fill(t, "#freeze-tenant [name=frozen]", "true")
		d.press(t, "#freeze-tenant button")
		d.shows(t, "#tenants :is(a, [data-title=settings], button)", "t1110", "frozen", "2.0 MB stored")
		inspect(t, d.ctx, "tenant-search")
	})

	t.Run("a search finds a part of a name in any case", func(t *testing.T) {
		var want []string
		for i := range 10 {
			want = append(want, fmt.Sprint("t", 1100+i))
		}
		d.fill(t, "#tenant-search", "T110")
		d.shows(t, "#tenants a", want...)
		d.fill(t, "#tenant-search", "")
		says(t, d.ctx, "#tenants", "search to find further tenants")
	})
}

func TestTenantFormsFollowTheSelection(t *testing.T) {
	d := newDesk(t, map[string]string{"k": "v"})
	d.run(t, "tenant", "create", "bank")
	const buttons = "#limit-tenant button:first-child, #freeze-tenant button"

	t.Run("a new tenant is frozen, and not the one that was clicked before", func(t *testing.T) {
		d.visit(t, "tenants")
		d.press(t, "#tenants [data-tenant=shop] button")
		d.press(t, "#keep-limits")
		d.fill(t, "#create-tenant [name=tenant]", "trial")
		d.press(t, "#create-tenant button")
		says(t, d.ctx, "#notice", "Created trial")
		d.fill(t, "#freeze-tenant [name=frozen]", "true")
		d.press(t, "#freeze-tenant button")
		says(t, d.ctx, "#notice", "is frozen")
		d.shows(t, "#notice p", "trial is frozen")
		d.shows(t, "#tenants tr:has([data-title=settings].warn) a", "trial")
		d.shows(t, buttons, "Save for trial", "Apply to trial")
		inspect(t, d.ctx, "tenant-selected")
	})

	t.Run("what was typed and chosen for one tenant is gone for the next", func(t *testing.T) {
		d.visit(t, "tenants")
		d.press(t, "#tenants [data-tenant=shop] button")
		says(t, d.ctx, "#limit-tenant", "operations at once")
		d.fill(t, "#limit-tenant [name=concurrency]", "7")
		d.fill(t, "#freeze-tenant [name=frozen]", "true")
		d.press(t, "#tenants [data-tenant=bank] button")
		d.shows(t, buttons, "Save for bank", "Apply to bank")
		d.hasValue(t, "#limit-tenant [name=concurrency]", "")
		d.hasValue(t, "#freeze-tenant [name=frozen]", "")
		d.press(t, "#keep-limits")
		d.shows(t, buttons)
	})

	t.Run("a reload keeps the search and the selection, and Back undoes each", func(t *testing.T) {
		d.visit(t, "tenants")
		d.fill(t, "#tenant-search", "a")
		d.shows(t, "#tenants a", "bank", "trial")
		d.fill(t, "#tenant-search", "an")
		d.shows(t, "#tenants a", "bank")
		d.press(t, "#tenants [data-tenant=bank] button")
		do(t, d.ctx, chromedp.Reload())
		d.shows(t, "#tenants a", "bank")
		d.shows(t, "#tenants [aria-current] a, "+buttons, "bank", "Save for bank", "Apply to bank")
		d.back(t)
		d.shows(t, "#tenants a, "+buttons, "bank")
		d.back(t)
		d.hasValue(t, "#tenant-search", "")
		says(t, d.ctx, "#tenants", "shop")
	})
}
