package process

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// handleSignals handles SIGPIPE and SIGHUP for a server.
// The returned context ends when the server's terminal is closed.
//
// SIGPIPE is ignored, so a server outlives the reader of the log. SIGHUP reloads files, unless the closing of the
// terminal has caused the signal. With -dev there are no files to reload, and SIGHUP always ends the process.
func (p *process) handleSignals(ctx context.Context, dev bool) context.Context {
	signal.Ignore(syscall.SIGPIPE)
	// A process that nohup has started ignores SIGHUP, and outlives its terminal.
	endsWithTerminal := !signal.Ignored(syscall.SIGHUP) && (dev || hasTerminal())
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	ctx, end := context.WithCancel(ctx)
	go func() {
		defer end()
		for {
			select {
			case <-p.ended:
				return
			case s := <-hangups:
				if endsWithTerminal && (dev || !hasTerminal()) {
					// The shutdown begins.
					// Further signals are absorbed, because the kernel and the shell may both send SIGHUP.
					end()
					continue
				}
				select {
				case p.reload <- s:
				default: // The signal is dropped, because a reload of the files is already pending.
				}
			}
		}
	}()
	return ctx
}

// hasTerminal reports whether the process was started from a terminal that still
// exists.
func hasTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	terminal.Close()
	return true
}
