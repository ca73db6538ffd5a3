package cli

import (
	"bufio"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/ctxio"
)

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
