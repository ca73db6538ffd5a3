package command

import (
	"slices"
	"strings"
)

// choice is the option that a client has picked from a set of mutually exclusive options.
type choice struct {
	name     string // name is in upper case, or empty if no option was given.
	argument []byte // argument is valid only during Parse.
}

// parseChoices parses options in any order and case. syntax[i] lists mutually exclusive options, and chosen[i]
// receives the client's choice. If an option is repeated, the last occurrence counts.
func parseChoices(args [][]byte, chosen []choice, syntax ...[]string) (repeated, valid bool) {
	for ; len(args) > 0; args = args[1:] {
		var next choice
		at := slices.IndexFunc(syntax, func(names []string) bool {
			return slices.ContainsFunc(names, func(name string) bool {
				next.name = name
				return len(name) == len(args[0]) && strings.EqualFold(name, string(args[0]))
			})
		})
		if at < 0 || (chosen[at].name != "" && chosen[at].name != next.name) {
			return false, false
		}
		if hasArgument(next.name) {
			args = args[1:]
			if len(args) == 0 {
				return false, false
			}
			next.argument = args[0]
		}
		repeated = repeated || chosen[at].name != ""
		chosen[at] = next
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
