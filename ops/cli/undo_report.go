package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/human"
)

// formatCounts names the two moments, and counts the keys of a tenant.
func (g *undoCommand) formatCounts(r *undo.Report, t *undo.Result) string {
	text := "Changes of tenant " + human.Text(t.Tenant)
	if g.opts.Subject != "" {
		text += " by " + human.Text(g.opts.Subject)
	}
	text += fmt.Sprintf("\n  from the backup of %s\n  to the backup of   %s (%s later)\n\n",
		archive.FormatMoment(r.From), archive.FormatMoment(r.To), r.To.Sub(r.From).Round(time.Second))
	if t.Err != nil {
		text += "  failed: " + g.conn.endpoint.Describe(t.Err).String() + "\n"
		if !t.Applied {
			return text
		}
	}

	count := func(n int64, what string) { text += fmt.Sprintf("%9d %s\n", n, what) }
	deleted := "to delete"
	if t.Applied {
		deleted = "deleted"
		count(t.Counts[undo.ActionRestore], "restored")
	} else {
		count(t.Counts[undo.ActionRestore], "to restore")
	}
	if t.Expired > 0 {
		deleted += fmt.Sprintf(", %d of them only because the earlier value has expired", t.Expired)
	}
	count(t.Counts[undo.ActionDelete], deleted)
	count(t.Counts[undo.ActionConflict], "in conflict")

	if n := t.Counts[undo.ActionNone]; n > 0 {
		count(n, "left alone: already has the earlier content")
	}
	if t.Excluded > 0 {
		count(t.Excluded, "left alone: changed, but not selected")
	}
	if t.Unchanged > 0 {
		count(t.Unchanged, "left alone: selected, but has the earlier content in the second backup")
	}
	return text
}

// formatUndoKeys lists examples of each action of a plan, and the first conflicts.
func formatUndoKeys(t *undo.Result) (text string) {
	if !t.Applied && len(t.Examples) > 0 {
		text += "\nFor example (-json lists all keys):\n"
		byAction := func(a, b undo.Example) int { return cmp.Compare(a.Action, b.Action) }
		for _, e := range slices.SortedStableFunc(slices.Values(t.Examples), byAction) {
			if e.Action == undo.ActionNone {
				text += fmt.Sprintf("  leave %s\n    now    %s\n", e.Label(), e.From)
			} else {
				text += fmt.Sprintf("  %s %s\n    now    %s\n    after  %s\n", e.Action, e.Label(), e.To, e.From)
			}
		}
	}

	if len(t.Conflicts) > 0 {
		text += "\nThese keys conflict, and stay as they are:\n"
	}
	for _, c := range t.Conflicts {
		text += fmt.Sprintf("  %s: %s\n", c.Label(), c.Reason)
	}
	text += formatOmitted(t.Counts[undo.ActionConflict], t.Conflicts)

	if t.Torn.Count > 0 {
		text += "\nThese keys were in a transaction with a conflict, and may not agree with it:\n"
	}
	for _, key := range t.Torn.First {
		text += fmt.Sprintf("  %s: written together with %s\n", key.Label(), formatTransactionConflicts(&key.Caveats))
	}
	text += formatOmitted(t.Torn.Count, t.Torn.First)

	if t.Rewritten.Count > 0 {
		text += "\nThese keys have the earlier content after another write, perhaps by chance:\n"
	}
	for _, key := range t.Rewritten.First {
		text += fmt.Sprintf("  %s: written by %s\n", key.Label(), key.LaterWriter)
	}
	return text + formatOmitted(t.Rewritten.Count, t.Rewritten.First)
}

// formatOmitted ends a list that has only the first of count keys.
func formatOmitted(count int64, listed []undo.Decision) string {
	more := count - int64(len(listed))
	if more == 0 {
		return ""
	}
	return fmt.Sprintf("  and %d more (-json lists all keys)\n", more)
}

func formatTransactionConflicts(m *undo.Caveats) string {
	var labels []string
	for _, name := range m.TransactionConflicts {
		labels = append(labels, name.Label())
	}
	if m.MoreConflicts {
		labels = append(labels, "others")
	}
	return human.Enumerate("and", labels...)
}

// formatTornCounts counts the keys that were, or may have been, in a transaction with a conflict.
func (g *undoCommand) formatTornCounts(t *undo.Result) string {
	var sentences []string
	if t.Torn.Count > 0 {
		sentences = append(sentences, fmt.Sprintf("Check %s whose transaction has a conflict.",
			human.Count(t.Torn.Count, "key")))
	}
	if t.MaybeTorn > 0 {
		cause := "Some lines of the log do not name their transaction, so"
		if g.opts.Subject == "" {
			cause = "Without -subject and -log,"
		}
		sentences = append(sentences, fmt.Sprintf("%s the undo cannot tell whether a conflict shares a "+
			"transaction with %s.", cause, human.Count(t.MaybeTorn, "other key")))
	}
	return paragraphs(sentences...)
}

// warnings says what the undo may have missed, and what it leaves behind.
func (g *undoCommand) warnings(r *undo.Report) (warnings []string) {
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	subject := human.Text(g.opts.Subject)
	for _, t := range r.Tenants {
		if t.Outside > 0 {
			warn("The undo could also take back writes from before -from or after -to, in %s. To accept that, "+
				"give the times of the two backups: -from %s -to %s",
				human.Count(t.Outside, "key"), archive.FormatMoment(r.From), archive.FormatMoment(r.To))
		}
	}
	if len(r.Holes) > 0 {
		warn("The period has %s. The undo may miss writes of %s in a gap. It may also overwrite a good write in a "+
			"gap that no backup holds: %s.",
			human.Count(int64(len(r.Holes)), "gap"), subject, human.Abridge(r.Holes, "; "))
	}
	if len(r.StaleLogs) > 0 {
		warn("These logs break off before the period. Unless their coordinators crashed then, their later lines are "+
			"missing: %s.", human.Abridge(r.StaleLogs, "; "))
	}
	if len(r.Unlogged) > 0 {
		warn("The log of writes is or was off in these tenants, so writes of %s may remain there: %s",
			subject, strings.Join(r.Unlogged, ", "))
	}
	if r.Earlier > 0 && g.opts.Subject == "" {
		warn("The first backup is from later in the second of -from, and holds writes of that second to %s. If the "+
			"mistake began then, give an earlier -from.", human.Count(r.Earlier, "key"))
	} else if r.Earlier > 0 {
		warn("The logs have %s of %s before the period. If the mistake began then, give an earlier -from.",
			human.Count(r.Earlier, "write"), subject)
	}
	if r.Later > 0 {
		warn("The logs have %s of %s after the period. If the mistake went on, give a later -to.",
			human.Count(r.Later, "write"), subject)
	}

	if slices.ContainsFunc(r.Tenants, func(t *undo.Result) bool { return t.Applied }) {
		warn("A request of this period that is repeated with its old idempotency key now fails. " +
			"Give repeated requests new idempotency keys.")
	}
	return warnings
}

// formatAdvice says what to do about the tenants that were only checked.
func (g *undoCommand) formatAdvice(cmd *cli.Command, r *undo.Report) string {
	var checked, conflicts, writes bool
	unwritten := "Nothing was written."
	finished := "There is nothing to write."
	for _, t := range r.Tenants {
		if t.Applied {
			unwritten = "Nothing was written in the tenants with conflicts."
			finished = "There is nothing more to write."
		} else if t.Err == nil {
			checked = true
			conflicts = conflicts || t.Counts[undo.ActionConflict] > 0
			writes = writes || t.Counts[undo.ActionRestore]+t.Counts[undo.ActionDelete] > 0
		}
	}
	if !checked {
		return ""
	}

	var advice []string
	if conflicts && g.opts.Subject == "" {
		advice = append(advice, "If the mistake went on after the second backup, stop it, make a backup, "+
			"and give a later -to.")
	}
	if !writes {
		return paragraphs(append(advice, finished)...)
	}
	if len(g.opts.Prefixes)+len(g.opts.KeyFiles) == 0 && g.opts.Subject == "" {
		advice = append(advice, "Without -subject, -prefix or -keys, the good writes of this period are reverted too.")
	}
	if conflicts {
		advice = append(advice, unwritten+" To undo only the other keys, which can leave related keys "+
			"such as indexes inconsistent:")
	} else {
		advice = append(advice, unwritten+" To undo these changes:")
	}

	// The exact moments select the same changes, even if another backup is finished meanwhile.
	next := g.opts
	next.From = r.From
	next.To = r.To
	if next.Subject != "" {
		next.From = r.Start
		next.To = r.End
	}
	next.Plan = false
	next.SkipConflicts = conflicts
	return paragraphs(advice...) + "  " + next.CommandLine(args(cmd)) + connectionFlags(cmd) + "\n"
}
