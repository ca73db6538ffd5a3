package console

import (
	"net/http"
	"testing"

	"github.com/chromedp/chromedp"
)

// newDevDesk returns a desk at a development cluster, whose storage nodes a test can stop.
func newDevDesk(t *testing.T, values map[string]string) *desk {
	t.Helper()
	g := &guarded{grpc: freeAddress(t), ops: freeAddress(t), admin: "unchecked"}
	start(t, "-dev", "-data", t.TempDir(), "-listen", g.grpc, "-ops-listen", g.ops, "-http-listen", "127.0.0.1:0",
		"-redis-listen", "127.0.0.1:0")
	g.run(t, "tenant", "create", "shop")
	return deskAt(t, g, values)
}

// twoNodes stops or starts two of the three storage nodes.
func (d *desk) twoNodes(t *testing.T, action string) {
	t.Helper()
	d.nodes(t, action, "storage-1", "storage-2")
}

func (d *desk) nodes(t *testing.T, action string, ids ...string) {
	t.Helper()
	for _, node := range ids {
		response, err := http.Post("http://"+d.ops+"/dev/nodes/"+node+"/"+action, "application/json", nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode >= http.StatusBadRequest {
			t.Fatalf("%s %s: %s", action, node, response.Status)
		}
	}
}

func TestPanelsRecoverFromAnOutage(t *testing.T) {
	d := newDevDesk(t, map[string]string{"note/a": "old", "ticket/=b17": `{"status":"open"}`})
	d.createIndex(t, "ticket/", "status")
	const alerts = "#data-view [role=alert]"

	t.Run("the rows and a draft come back after a reload", func(t *testing.T) {
		d.edit(t, "a", "typed")
		d.twoNodes(t, "stop")
		do(t, d.ctx, chromedp.Reload())
		says(t, d.ctx, "#browse-error", "")
		says(t, d.ctx, "#value-error", "")
		picture(t, d.ctx, "outage")
		d.twoNodes(t, "start")
		d.holds(t, "typed")
		d.shows(t, "#keys a, "+alerts, "a")
		d.press(t, "#cancel")
	})

	t.Run("a search opens its key", func(t *testing.T) {
		d.open(t, "")
		d.twoNodes(t, "stop")
		d.search(t, "ticket/17")
		says(t, d.ctx, "#browse-error", "")
		d.twoNodes(t, "start")
		d.shows(t, "#stored-key, "+alerts, "ticket/=b17")
	})

	t.Run("a filter finds its matches", func(t *testing.T) {
		d.open(t, "ticket/")
		d.twoNodes(t, "stop")
		d.filter(t, condition{"status", "=", "open"})
		says(t, d.ctx, "#browse-error", "")
		d.twoNodes(t, "start")
		d.shows(t, "#count b, #keys a, "+alerts, "1 match", "17")
	})

	t.Run("the diagnosis follows a node that goes and comes back", func(t *testing.T) {
		d.visit(t, "diagnosis?tenant=shop&key=note/a")
		d.shows(t, "#copies pre", "old", "old", "old")
		d.nodes(t, "stop", "storage-3")
		says(t, d.ctx, "#copies", "no response")
		d.nodes(t, "start", "storage-3")
		d.shows(t, "#copies pre", "old", "old", "old")
	})
}
