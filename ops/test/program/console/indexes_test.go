package console

import (
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestViewOfIndexes(t *testing.T) {
	d := newDesk(t, tickets())
	d.createIndex(t, "ticket/", "status", "opened")

	t.Run("an administrator sees each node's part of an index", func(t *testing.T) {
		d.visit(t, "indexes")
		d.shows(t, "#indexes .index td.long", "ticket/ status, opened", "*", "usable")
		d.shows(t, "#indexes .build :is([data-title=state], [data-title=keys])",
			slices.Repeat([]string{"built", "120"}, 3)...)
		says(t, d.ctx, "#indexes .index [data-title=size]", " kB")
	})

	t.Run("an administrator sees that an index is unique", func(t *testing.T) {
		d.createIndex(t, "-unique", "user/", "email")
		d.visit(t, "indexes")
		d.shows(t, "#indexes .index [data-title=state]", "usable", "usable, unique")
	})

	t.Run("an unchecked index names the command that passes it", func(t *testing.T) {
		d.load(t, map[string]string{"seat/1": `{"n":1}`, "seat/2": `{"n":1}`})
		access := []string{"-addr", d.grpc, "-token-file", fileWith(t, d.admin)}
		declare := append([]string{"index", "create", "-unique", "-tenants", "shop", "seat/", "n"}, access...)
		if exec.Command(binary, declare...).Run() == nil {
			t.Fatal("the check has passed")
		}
		d.visit(t, "indexes")
		d.shows(t, "#indexes code", "coordinator index check -tenant shop")
		inspect(t, d.ctx, "unchecked")
		d.visit(t, "overview")
		says(t, d.ctx, "#verdict .warn", "A unique index has not passed its check.")
		picture(t, d.ctx, "unchecked-overview")
		d.visit(t, "indexes")

		d.run(t, "delete", "seat/2")
		d.run(t, "index", "check")
		d.shows(t, "#indexes code")
	})

	t.Run("an administrator sees a build and its problems", func(t *testing.T) {
		d.intercept(t, func(w http.ResponseWriter, r *http.Request) bool {
			listsIndexes := strings.HasSuffix(r.URL.Path, "/indexes")
			if listsIndexes {
				const sizes = `"keys":1200,"crowded_keys":0,"bytes":90000`
				fmt.Fprintf(w, `{"indexes":[{"tenants":"*","prefix":%s,"fields":[%[1]s],"bytes":180000,"nodes":[
					{"node_id":"a","done":0.42,%[2]s}, {"node_id":"b","problem":%[1]s,%[2]s}]}]}`, asJSON(markup), sizes)
			}
			return listsIndexes
		})
		d.visit(t, "indexes")
		d.shows(t, "#indexes [data-title=state]", "not yet usable", " about 42 %", markup)
		d.hasNoMarkup(t)
		inspect(t, d.ctx, "indexes")
	})
}
