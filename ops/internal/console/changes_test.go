package console

import (
	"bufio"
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// TestChangesOfAKey checks that a page learns that its key has changed, and that the watch ends
// with the page and with the console.
func TestChangesOfAKey(t *testing.T) {
	t.Parallel()
	e := threeNodes()
	changed := make(chan string)
	ended := make(chan coord.WatchRequest, 1)
	e.watch = func(ctx context.Context, r coord.WatchRequest, send func(coord.WatchUpdate) error) error {
		defer func() { ended <- r }()
		if r.Tenant != "shop" {
			return coord.ErrTenantNotFound
		}
		if err := send(coord.WatchUpdate{}); err != nil { // the watch has begun
			return err
		}
		for {
			select {
			case key := <-changed:
				if err := send(coord.WatchUpdate{Keys: []coord.KeyVersion{{Key: key}}}); err != nil {
					return err
				}
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	base, c := serve(t, options(), e)
	status, text := askAt(t, base+"/console/changes", "application/json", `{"tenant":"nobody","key":"cart"}`)
	if status != http.StatusNotFound {
		t.Errorf("%d %s", status, text)
	}
	<-ended
	open := func() (*http.Response, func() bool) {
		t.Helper()
		answer, err := http.Post(base+"/console/changes",
			"application/json", strings.NewReader(`{"tenant":"shop","key":"cart"}`))
		if err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(answer.Body)
		return answer, func() bool {
			for lines.Scan() {
				if lines.Text() == "event: change" {
					return true
				}
			}
			return false
		}
	}
	answer, next := open()
	if !next() {
		t.Error("there is no event at the beginning")
	}
	answer.Body.Close()
	if r := <-ended; r.Prefix != "cart" || !r.FromNow {
		t.Errorf("the engine got %+v", r)
	}

	answer, next = open()
	defer answer.Body.Close()
	next()
	changed <- "cart/17" // another key
	changed <- "cart"
	for range 2 {
		if !next() {
			t.Error("there are no two events after a change")
		}
	}
	c.Close()
	if next() {
		t.Error("there is an event for another key")
	}
	<-ended
}
