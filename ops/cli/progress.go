package cli

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// show updates one line on a terminal every second until stop is
// called. Without a terminal it does nothing.
func (in *invocation) show(line fmt.Stringer) (stop func()) {
	if !in.terminal(in.Stderr) {
		return func() {}
	}
	done := make(chan struct{})
	var printer sync.WaitGroup
	printer.Go(func() {
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				fmt.Fprintf(in.Stderr, "\r\x1b[K%s", line)
			case <-done:
				_, _ = io.WriteString(in.Stderr, "\r\x1b[K")
				return
			}
		}
	})
	return func() { close(done); printer.Wait() }
}

// reporter prints the progress of a job on standard error.
type reporter struct {
	in *invocation
	mu sync.Mutex
}

func (in *invocation) reporter() *reporter { return &reporter{in: in} }

func (r *reporter) Show(status fmt.Stringer) (stop func()) { return r.in.show(status) }

func (r *reporter) Printf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.in.Stderr, format+"\n", args...)
}
