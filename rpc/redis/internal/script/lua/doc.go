// Package lua evaluates Lua 5.1 within a budget. The package takes the syntax tree from gopher-lua's parser, and
// compiles each node to a Go closure. The package has no library functions, and knows nothing about Redis.
//
// Two invariants make the evaluator safe for untrusted code:
//
//   - Work is paid for in advance. Code whose time or memory depends on the input first calls
//     Machine.Spend or Machine.Allocate. Both end the run if the Budget is used up, and no script can
//     catch that error. For example, `s = s .. s` pays for the result before the result exists.
//   - Runs share only immutable data: compiled code and frozen tables. Everything else belongs
//     to one Machine, which serves one run.
//
// Errors of scripts travel as panics, which never leave Run.
//
// The source for the behaviour is the Lua 5.1 Reference Manual. Two behaviours that the manual leaves open
// differ from the C implementation: pairs visits a table's list and then the other keys in insertion
// order, and # may choose another border in a list with holes.
//
// The command "go test ./rpc/redis/internal/script ./ops/test/protocols/parity" tests this package.
package lua
