package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/ctxio"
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

// printable returns a key or a name for standard output. On a terminal, one with control
// characters is quoted, because they could move the cursor or run commands. So is one that
// looks quoted. Programs get the bytes as they are.
func (in *invocation) printable(text string) string {
	unsafe := func(r rune) bool { return !strconv.IsGraphic(r) || r == utf8.RuneError }
	if in.terminal(in.Stdout) && (strings.HasPrefix(text, `"`) || strings.ContainsFunc(text, unsafe)) {
		return strconv.QuoteToGraphic(text)
	}
	return text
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

func yesFlag(yes *bool) cli.Flag {
	return &cli.BoolFlag{Name: "yes", Destination: yes, Usage: "do not ask for a confirmation"}
}

// confirmOnTerminal is like confirm, but asks only people: scripts go ahead.
func (in *invocation) confirmOnTerminal(yes bool, question string) error {
	return in.confirm(yes || !in.terminal(in.Stdin), question)
}

// confirm asks a question and fails unless the answer is yes. Scripts answer it with
// the flag -yes.
func (in *invocation) confirm(yes bool, question string) error {
	if yes {
		return nil
	}
	fmt.Fprintf(in.Stderr, "%s [yes/no] ", question)
	answer, err := bufio.NewReader(ctxio.Reader(in.ctx, in.Stdin)).ReadString('\n')
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	if err != nil {
		fmt.Fprintln(in.Stderr)
	}
	return errors.New("not confirmed, nothing was changed; -yes skips this question")
}
