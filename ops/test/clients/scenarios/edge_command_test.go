//go:build ci || soak

package scenarios

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func callCommand(t *testing.T, s *session, c edgeCase) drivers.Reply {
	var a edgeArguments
	must.Succeed(t, json.Unmarshal([]byte(c.arguments), &a))
	var selection []string
	if len(a.Where) > 0 {
		selection = append(selection, "-where", typedConditions(a.Where))
	}
	if a.Limit != nil {
		selection = append(selection, "-limit", fmt.Sprint(*a.Limit))
	}

	words := []string{"transact", "-"}
	switch c.call {
	case "rewrite":
		stored := s.command(c, "get", "d/1")
		written := s.command(c, "put", "d/2", stored.Value)
		return drivers.Reply{Reason: written.Reason, Error: written.Error}
	case "find":
		words = []string{"query", "d/", "-scan", typedConditions(a.Where)}
	case "aggregate":
		words = strings.Fields("query d/ -scan -by by -sum n -min n -max n")
	case "delete_where":
		words = append([]string{"delete", "-prefix", "d/", "-scan"}, selection...)
	case "patch_where":
		patch := fmt.Sprintf(`{"set":{"n":%s}}`, a.Set["n"])
		words = append([]string{"patch", "-prefix", "d/", "-scan", patch}, selection...)
	}
	reply := s.command(c, append(words, "-json")...)
	reply.Value = resultOf(t, reply.Value)
	return reply
}

// typedConditions returns conditions as one argument of the command line.
func typedConditions(all []edgeCondition) string {
	var parts []string
	for _, c := range all {
		switch c.operator {
		case "":
			var alternatives []string
			for _, alternative := range c.Or {
				alternatives = append(alternatives, typedConditions(alternative))
			}
			parts = append(parts, "("+strings.Join(alternatives, " or ")+")")
		case "some":
			parts = append(parts, c.field+" some ("+typedConditions(c.nested)+")")
		default:
			parts = append(parts, fmt.Sprintf("%s %s %s", c.field, c.operator, c.operand))
		}
	}
	return strings.Join(parts, " and ")
}

var printedReason = regexp.MustCompile(`\b[A-Z]+(_[A-Z]+)+\b`)

// command runs the program in the session's tenant, with the transaction of a case as its standard input.
func (s *session) command(c edgeCase, words ...string) drivers.Reply {
	stdout, stderr, code := s.cluster.All().Feed(strings.NewReader(edgeStep(c)), append(words, "-tenant", s.tenant)...)
	if code == 0 {
		return drivers.Reply{Value: stdout}
	}
	// What the program refuses by itself has no reason.
	return drivers.Reply{Reason: cmp.Or(printedReason.FindString(stderr), refused), Error: stderr}
}
