package console

import (
	"context"
	"net/http"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
)

const (
	pageRows = 20
	// fillTime is how long a page that is not full is continued. The engine's pages are short
	// behind many deleted keys, and in a listing by prefix that is not ordered.
	fillTime = time.Second
	// maxListedBytes limits the text of a value in a row.
	maxListedBytes = 120
)

// listPage is a page of the key browser.
type listPage struct {
	Rows    []listRow `json:"rows"`
	Ordered bool      `json:"ordered"`
	Next    string    `json:"next"` // Next is the token of the next page, or empty at the end.
}

// listRow is a key or a held lease.
type listRow struct {
	Name        string  `json:"name"`
	Type        string  `json:"type,omitempty"`
	Value       string  `json:"value"`
	Binary      bool    `json:"binary,omitempty"` // Binary is set if Value is in hexadecimal.
	Size        *int    `json:"size,omitempty"`   // Size is nil if the listing lacks the value (see coord.KeysPage.Values).
	Holder      string  `json:"holder,omitempty"`
	LeftSeconds float64 `json:"left_s,omitempty"`
}

// serveKeys responds with a page of a tenant's keys in all Redis databases, or of the held leases.
func (c *Console) serveKeys(w http.ResponseWriter, r *http.Request, engine *Engine) {
	q, ok := c.readKeyRequest(w, r, true)
	if !ok {
		return
	}
	req, err := q.Check()
	if err != nil {
		writeEngineError(w, err)
		return
	}
	req.Database, req.Values = coord.AllDatabases, !q.Leases
	ctx, cancel := context.WithTimeout(r.Context(), keyTimeout)
	defer cancel()
	list := listPage{Rows: []listRow{}}
	for began, more := time.Now(), true; more; {
		req.Limit = pageRows - len(list.Rows)
		page, err := engine.Keys(ctx, req)
		if err != nil {
			writeEngineError(w, err)
			return
		}
		list = listPage{append(list.Rows, listRows(&page)...), page.Ordered, pagetoken.ForKeys(&req, page.Next)}
		req.After, more = page.Next, page.Next != nil && len(list.Rows) < pageRows && time.Since(began) < fillTime
	}
	writeJSON(w, list)
}

func listRows(page *coord.KeysPage) (rows []listRow) {
	for i, key := range page.Keys {
		rows = append(rows, listRow{Name: key, Type: page.Types[i].String()})
	}
	for _, v := range page.Values {
		rows[v.Index].setValue(page.Types[v.Index], v.Value)
	}
	for _, l := range page.Leases {
		row := listRow{Name: l.Name, Holder: l.Holder, LeftSeconds: short(l.Left.Seconds())}
		row.setValue(coord.TypeString, []byte(l.Value))
		rows = append(rows, row)
	}
	return rows
}

func (r *listRow) setValue(t coord.ValueType, value []byte) {
	r.Size = new(len(value))
	readable, err := collection.Readable(t, value)
	if err != nil {
		readable = value // A damaged collection is shown as stored. The view of the key names the damage.
	}
	r.Value, r.Binary = showValue(readable)
	r.Value = cut(r.Value, maxListedBytes)
}
