package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// maxLCSCells limits the product of the two strings' lengths, because the time of LCS is proportional to the product.
const maxLCSCells = 1 << 22

// lcsOptions select the reply of LCS.
type lcsOptions struct {
	length, indexes, withLengths bool
	shortest                     int64 // shortest is the minimum length of a match in the reply.
}

func parseLCS(_ Env, args [][]byte) Task {
	first := string(args[1])
	second := string(args[2])
	o, rejection := parseLCSOptions(args[3:])
	m := MultiKey{Reads: []string{first, second}, Run: func(keys *Draft) resp.Reply {
		switch a, b := keys.Get(first), keys.Get(second); {
		case (a.Exists && a.Type != coord.TypeString) || (b.Exists && b.Type != coord.TypeString):
			return resp.Error("ERR The specified keys must contain string values")
		case rejection != "":
			return resp.Error(rejection)
		case int64(len(a.Value))*int64(len(b.Value)) > maxLCSCells:
			return resp.Refusal(resp.WorkLimit,
				fmt.Sprintf("String too long for LCS: the lengths are %d and %d, want a product of at most %d",
					len(a.Value), len(b.Value), maxLCSCells))
		default:
			return o.reply(a.Value, commonRuns(a.Value, b.Value))
		}
	}}
	t := m.Task()
	t.Memory = maxLCSCells / 8
	return t
}

func parseLCSOptions(args [][]byte) (o lcsOptions, rejection string) {
	for i := 0; i < len(args); i++ {
		switch option := strings.ToUpper(string(args[i])); {
		case option == "LEN":
			o.length = true
		case option == "IDX":
			o.indexes = true
		case option == "WITHMATCHLEN":
			o.withLengths = true
		case option == "MINMATCHLEN" && i+1 < len(args):
			i++
			var valid bool
			o.shortest, valid = entry.ParseNumber(args[i])
			if !valid {
				return o, NotIntegerError
			}
		default:
			return o, SyntaxError
		}
	}
	if o.length && o.indexes {
		return o, "ERR If you want both the length and indexes, please just use IDX."
	}
	return o, ""
}

func (o lcsOptions) reply(a []byte, runs []commonRun) resp.Reply {
	var common []byte
	for _, r := range slices.Backward(runs) {
		common = append(common, a[r.a:r.a+r.length]...)
	}
	switch {
	case o.length:
		return resp.Integer(len(common))
	case !o.indexes:
		return resp.Bulk(common)
	}
	var matches []resp.Reply
	for _, r := range runs {
		span := func(from int) resp.Reply {
			return resp.Array(resp.Integer(from), resp.Integer(from+r.length-1))
		}
		switch {
		case int64(r.length) < o.shortest:
		case o.withLengths:
			matches = append(matches, resp.Array(span(r.a), span(r.b), resp.Integer(r.length)))
		default:
			matches = append(matches, resp.Array(span(r.a), span(r.b)))
		}
	}
	return resp.Map(resp.String("matches"), resp.Array(matches...),
		resp.String("len"), resp.Integer(len(common)))
}

// commonRun is a contiguous part of a common subsequence. The fields a and b are the offsets in the two strings.
type commonRun struct{ a, b, length int }

// commonRuns returns a longest common subsequence, last run first (Wagner and Fischer, 1974). To save memory,
// the function keeps only one row of the table of lengths, and one bit per cell for backtracking.
func commonRuns(a, b []byte) (runs []commonRun) {
	if len(a) == 0 || len(b) == 0 {
		return nil
	}
	row := make([]uint16, len(b)+1)
	skipsA := make([]byte, len(a)*len(b)/8+1)
	for i := range a {
		diagonal := uint16(0)
		for j := range b {
			above := row[j+1]
			switch cell := i*len(b) + j; {
			case a[i] == b[j]:
				row[j+1] = diagonal + 1
			case above > row[j]:
				skipsA[cell/8] |= 1 << (cell % 8)
			default:
				row[j+1] = row[j]
			}
			diagonal = above
		}
	}
	for i, j := len(a)-1, len(b)-1; i >= 0 && j >= 0; {
		switch cell := i*len(b) + j; {
		case a[i] == b[j]:
			length := 0
			for ; i >= 0 && j >= 0 && a[i] == b[j]; i, j = i-1, j-1 {
				length++
			}
			runs = append(runs, commonRun{i + 1, j + 1, length})
		case skipsA[cell/8]>>(cell%8)&1 != 0:
			i--
		default:
			j--
		}
	}
	return runs
}
