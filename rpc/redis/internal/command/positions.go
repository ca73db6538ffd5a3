package command

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/entry"
)

// Keys says which arguments of a command are keys. The name of the command has position 0.
type Keys struct {
	First, Last int  // First and Last delimit a range of keys. 0 means no range, and -1 the last argument.
	Count       int  // Count is the position of an argument that says how many keys follow, or 0.
	Paired      bool // Paired is set if a value follows each key.
	Names       bool // Names is set if the arguments need not be keys. The parser gets such names unchanged.
}

// These functions return the key positions that most commands have.
func oneKey() Keys  { return Keys{First: 1, Last: 1} }
func twoKeys() Keys { return Keys{First: 1, Last: 2} }
func allKeys() Keys { return Keys{First: 1, Last: -1} }

func (k Keys) step() int {
	if k.Paired {
		return 2
	}
	return 1
}

// each visits the positions of the keys. The result is false for an invalid key count, which the parser must reject.
func (k Keys) each(args [][]byte, visit func(position int)) bool {
	last := k.Last
	if last < 0 {
		last += len(args)
	}
	for i := k.First; i > 0 && i <= last; i += k.step() {
		visit(i)
	}
	if k.Count == 0 {
		return true
	}
	n, valid := entry.ParseNumber(args[k.Count])
	if !valid || n < 0 || n > int64((len(args)-k.Count-1)/k.step()) {
		return false
	}
	for i := range int(n) {
		visit(k.Count + 1 + i*k.step())
	}
	return true
}

// store replaces the keys in args with the stored keys of a database. If a key is too long, refusal is the error reply.
func (k Keys) store(db int, args [][]byte) (refusal string) {
	if k.Names {
		return ""
	}
	k.each(args, func(i int) {
		switch key := args[i]; {
		case len(key) > coord.MaxKeyBytes:
			refusal = fmt.Sprintf("ERR invalid request: key is %d bytes, want at most %d (not_applied)", len(key), coord.MaxKeyBytes)
		case db != 0 || len(key) == 0 || slices.ContainsFunc(key, func(c byte) bool { return c < ' ' || c > '~' }):
			args[i] = []byte(keyname.Stored(db, string(key)))
		}
	})
	return refusal
}

// ClientKey returns the client's spelling of a stored key.
func ClientKey(stored string) string {
	_, key, _ := keyname.Parse(stored)
	return key
}
