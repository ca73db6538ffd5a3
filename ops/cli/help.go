package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/mitchellh/go-wordwrap"
	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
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
	var page bytes.Buffer
	t := tabwriter.NewWriter(&page, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "Usage: %s\n\n%s.\n", usageLine(c), c.Usage)
	if c.Description != "" {
		fmt.Fprintf(t, "\n%s\n", strings.TrimSpace(c.Description))
	}
	group := ""
	line := func(of, heading, name, text string, width uint) {
		of = cmp.Or(of, heading)
		if of != group {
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
		name, _, _ = strings.Cut(name, " [") // The library names a repeatable flag twice.
		if of, ok := f.(cli.CategorizableFlag); ok && f.Names()[0] != "help" {
			line(of.GetCategory(), "Flags, before or after the arguments; -- ends them", name, text, flagTextWidth)
		}
	}
	if len(c.VisibleCommands()) > 0 {
		fmt.Fprintf(t, "\n%s COMMAND -h describes a command.\n", c.FullName())
	}
	_ = t.Flush() // A buffer takes all.

	// After one write, a reader that stops early, such as `grep -q`, cannot end the program with SIGPIPE.
	_, _ = page.WriteTo(w) // A failure to print the help cannot be reported either.
}

// completionTimeout is how long a completion waits for a coordinator.
const completionTimeout = time.Second

// joinCompletionWords repairs a request for completions, in which bash has split words such as HOST:PORT
// at ":" and "=".
func joinCompletionWords(words []string) []string {
	if len(words) < 2 || words[len(words)-1] != "--generate-shell-completion" {
		return words
	}
	last := len(words) - 1
	const nul = argumentEscape
	line := strings.NewReplacer(nul+":"+nul, ":", nul+"="+nul, "=").Replace(strings.Join(words[:last], nul))
	return append(strings.Split(line, nul), words[last])
}

// candidates returns the levels, tenants or storage nodes that may follow the word typed. Errors yield no candidates.
func (c *connection) candidates(ctx context.Context, cmd *cli.Command, typed string) (names []string) {
	wanted := ""
	switch group := cmd.Lineage()[min(1, len(cmd.Lineage())-1)].Name; {
	case strings.HasPrefix(typed, "-"):
		wanted = strings.TrimLeft(typed, "-")
	case strings.HasPrefix(cmd.ArgsUsage, "ID") && cmd.Name != "create" && cmd.Name != "add" &&
		(cmd.NArg() == 0 || cmd.ArgsUsage == "ID..."):
		wanted = group
	}
	if wanted == "consistency" {
		return []string{"one", "quorum", "all"}
	}
	for _, f := range cmd.Flags {
		_ = f.PostParse() // PostParse reads the flag's environment variable, which the parser omits for a completion.
	}
	if c.endpoint.Addr == "" { // The command calls no coordinator.
		return nil
	}
	c.endpoint.Timeout = completionTimeout
	c.endpoint.Warnings = io.Discard
	switch wanted {
	case "tenant":
		a, _ := call(ctx, c, pb.CoordinatorServiceClient.ListTenants, &pb.ListTenantsRequest{PageSize: 1000})
		for _, t := range a.GetTenants() {
			names = append(names, t.GetTenantId())
		}
	case "node":
		a, _ := call(ctx, c, pb.CoordinatorServiceClient.ListStorageNodes, &pb.ListStorageNodesRequest{})
		for _, n := range a.GetNodes() {
			names = append(names, n.GetNodeId())
		}
	}
	return names
}

// complete prints the shell completions of a command line. Flags get as many dashes as the user has typed.
func (c *connection) complete(ctx context.Context, cmd *cli.Command) {
	root := cmd.Root()
	typed := ""
	if n := cmd.NArg(); n > 0 {
		typed = cmd.Args().Get(n - 1)
	}
	for _, name := range c.candidates(ctx, cmd, typed) {
		if human.ShellLine(name) == name {
			// Bash inserts a completion without quotes, so a name must not contain shell syntax.
			fmt.Fprintln(root.Writer, strings.ReplaceAll(name, ":", `\:`))
		}
	}
	var found bytes.Buffer
	out := root.Writer
	root.Writer = &found
	cli.DefaultCompleteWithFlags(ctx, cmd)
	root.Writer = out
	for line := range strings.Lines(found.String()) {
		if !strings.HasPrefix(typed, "--") && strings.HasPrefix(line, "--") {
			line = line[1:]
		}
		_, _ = io.WriteString(out, strings.ReplaceAll(line, "`", ""))
	}
}
