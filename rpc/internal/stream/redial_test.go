package stream

import (
	"context"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// Pauses grow, and end early if something needs the connection.
func TestRedialPauses(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := NewRedial(10*time.Millisecond, 80*time.Millisecond)
		pause := func(lasted time.Duration) time.Duration {
			began := time.Now()
			r.Pause(t.Context(), lasted)
			return time.Since(began)
		}
		for _, want := range []time.Duration{10, 20, 40, 80, 80} {
			want *= time.Millisecond
			if got := pause(0); got < max(want/2, 10*time.Millisecond) || got > want {
				t.Errorf("paused for %v, want about %v", got, want)
			}
		}
		r.Need()
		if got := pause(0); got != 10*time.Millisecond {
			t.Errorf("paused for %v although something needs the connection, want 10ms", got)
		}
		time.AfterFunc(30*time.Millisecond, r.Need)
		if got := pause(0); got != 30*time.Millisecond {
			t.Errorf("paused for %v, want 30ms, when something needed the connection", got)
		}
		if got := pause(time.Second); got != 0 {
			t.Errorf("paused for %v after a connection that had worked", got)
		}
		if got := pause(0); got > 13*time.Millisecond {
			t.Errorf("paused for %v after that, want the shortest pause again", got)
		}
		ended, end := context.WithCancel(t.Context())
		end()
		began := time.Now()
		r.Pause(ended, 0)
		if time.Since(began) != 0 {
			t.Error("it does not end with its context")
		}
	})
}
