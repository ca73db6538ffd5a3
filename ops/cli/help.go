package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/mitchellh/go-wordwrap"
	"github.com/urfave/cli/v3"
)

// Package urfave/cli has one global help printer for all commands.
func init() { cli.HelpPrinter = printHelp }

// These widths leave room for the longest command and the longest flag on a terminal of
// 80 columns.
const (
	commandTextWidth = 66
	flagTextWidth    = 50
)

// printHelp prints the help of a command. Flags are shown with one dash, in the order of definition.
func printHelp(w io.Writer, _ string, data any) {
	c, ok := data.(*cli.Command)
	if !ok {
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "Usage: %s\n\n%s.\n", usageLine(c), c.Usage)
	if c.Description != "" {
		fmt.Fprintf(t, "\n%s\n", strings.TrimSpace(c.Description))
	}
	group := ""
	line := func(of, heading, name, text string, width uint) {
		if of = cmp.Or(of, heading); of != group {
			group = of
			fmt.Fprintf(t, "\n%s:\n", group)
		}
		fmt.Fprintf(t, "  %s\t%s\n", name, strings.ReplaceAll(wordwrap.WrapString(text, width), "\n", "\n\t"))
	}
	for _, sub := range c.VisibleCommands() {
		line(sub.Category, "Commands", strings.Join(sub.Names(), ", "), sub.Usage, commandTextWidth)
	}
	for _, f := range c.VisibleFlags() {
		name, text, _ := strings.Cut(strings.TrimPrefix(cli.FlagStringer(f), "-"), "\t")
		if of, ok := f.(cli.CategorizableFlag); ok && f.Names()[0] != "help" {
			line(of.GetCategory(), "Flags, before or after the arguments; -- ends them", name, text, flagTextWidth)
		}
	}
	if len(c.VisibleCommands()) > 0 {
		fmt.Fprintf(t, "\n%s COMMAND -h describes a command.\n", c.FullName())
	}
	_ = t.Flush() // A failure to print the help cannot be reported either.
}

// complete prints the shell completions of a command line. Flags get as many dashes as the user has typed.
func complete(ctx context.Context, c *cli.Command) {
	root, typed := c.Root(), ""
	if n := c.NArg(); n > 0 {
		typed = c.Args().Get(n - 1)
	}
	var found bytes.Buffer
	out := root.Writer
	root.Writer = &found
	cli.DefaultCompleteWithFlags(ctx, c)
	root.Writer = out
	for line := range strings.Lines(found.String()) {
		if !strings.HasPrefix(typed, "--") && strings.HasPrefix(line, "--") {
			line = line[1:]
		}
		_, _ = io.WriteString(out, strings.ReplaceAll(line, "`", ""))
	}
}
