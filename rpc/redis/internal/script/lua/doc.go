// Package lua evaluates Lua 5.1 within a budget. It takes the syntax tree from gopher-lua's parser, and
// compiles each node to a Go closure. It has no library functions, and knows nothing about Redis.
//
// Two invariants make it safe for code from strangers:
//
//   - Work is paid for in advance. Whatever takes time or memory that depends on its input first calls
//     Machine.Spend or Machine.Allocate. They end the run if the Budget is used up, and no script can
//     catch that. For example, `s = s .. s` pays for the result before it exists.
//   - Runs share only what nothing can change: compiled code and frozen tables. Everything else belongs
//     to one Machine, which serves one run.
//
// Errors of scripts travel as panics, which never leave Run.
//
// The source for the behaviour is the Lua 5.1 Reference Manual. The manual leaves two things open, and
// they differ from the C implementation: pairs visits the keys of a table in the order of their
// insertion, after its list, and # may choose another border in a list with holes.
package lua
