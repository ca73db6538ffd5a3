package console

import (
	"cmp"
	"slices"

	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// shownRejection counts the rejections for one protocol and reason since the start of the process.
type shownRejection struct {
	Protocol string `json:"protocol"`
	Reason   string `json:"reason"`
	Command  string `json:"command,omitempty"` // Command is the name of an unknown Redis command.
	Count    uint64 `json:"count"`
}

// describeRejections returns a row for each reason and each unknown command, the most frequent first.
func describeRejections(c *rejections.Counter) (all []shownRejection) {
	for _, n := range c.Counts() {
		if n.Reason != rejections.UnknownCommand {
			all = append(all, shownRejection{string(n.Protocol), string(n.Reason), "", n.N})
		}
	}
	for _, n := range c.UnknownCommands() {
		all = append(all, shownRejection{string(rejections.Redis), string(rejections.UnknownCommand), n.Name, n.N})
	}
	slices.SortStableFunc(all, func(a, b shownRejection) int { return cmp.Compare(b.Count, a.Count) })
	return all
}
