package console

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	// maxKeys limits the keys that the page offers to choose from, and listTimeout limits the search.
	maxKeys     = 50
	listTimeout = 2 * time.Second
)

type keyList struct {
	Keys []string `json:"keys"`
	More bool     `json:"more"`
}

// serveKeys lists the keys that begin with the requested prefix.
func (c *Console) serveKeys(w http.ResponseWriter, r *http.Request, engine *Engine) {
	q, ok := c.readKeyRequest(w, r, true)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), listTimeout)
	defer cancel()
	list, err := listKeys(ctx, engine, coord.KeysRequest{Tenant: q.Tenant, Prefix: q.Key, Limit: maxKeys})
	if err != nil {
		writeEngineError(w, err)
		return
	}
	writeJSON(w, list)
}

// listKeys returns the first keys of a tenant, sorted. Pages may be empty before the
// end of the keys. If ctx ends first, the list contains what was found by then.
func listKeys(ctx context.Context, engine *Engine, req coord.KeysRequest) (keyList, error) {
	list := keyList{Keys: []string{}}
	for list.More = true; list.More && len(list.Keys) < maxKeys; {
		page, err := engine.Keys(ctx, req)
		if err != nil {
			if ctx.Err() != nil {
				break
			}
			return keyList{}, err
		}
		list.Keys = append(list.Keys, page.Keys...)
		req.After, list.More = page.Next, page.Next != nil
	}
	slices.Sort(list.Keys)
	return list, nil
}
