package command

import (
	"slices"
	"strings"
)

// choice is which of several options that exclude each other a client has given.
type choice struct {
	name     string // in upper case; empty: none
	argument []byte // valid only during Parse
}

// parseChoices parses options in any order and case. Each element of syntax lists the alternatives of the element of
// chosen with the same index. If an option is repeated, the last one counts.
func parseChoices(args [][]byte, chosen []choice, syntax ...[]string) (repeated, valid bool) {
	for ; len(args) > 0; args = args[1:] {
		var next choice
		at := slices.IndexFunc(syntax, func(names []string) bool {
			return slices.ContainsFunc(names, func(name string) bool {
				next.name = name
				return len(name) == len(args[0]) && strings.EqualFold(name, string(args[0]))
			})
		})
		if at < 0 || chosen[at].name != "" && chosen[at].name != next.name {
			return false, false
		}
		if hasArgument(next.name) {
			if args = args[1:]; len(args) == 0 {
				return false, false
			}
			next.argument = args[0]
		}
		repeated, chosen[at] = repeated || chosen[at].name != "", next
	}
	return repeated, true
}

func hasArgument(option string) bool {
	switch option {
	case "EX", "PX", "EXAT", "PXAT", "IFEQ", "IFNE", "BYINT", "BYFLOAT", "LBOUND", "UBOUND":
		return true
	}
	return false
}
