// Package command has the Table of all Redis commands, and implements the commands on strings and keys.
//
// A command is parsed into a Task, whose steps each pair a key with an Op. The package performs
// no I/O and knows no connection: the caller runs the steps.
//
// Two rules are enforced in one place each, so that no command can forget a rule. Command.Parse turns a client's
// keys into stored keys, which also encode the database. KeyOp.Apply checks and sets the type of a value.
//
// The command "go test ./rpc/redis/... ./ops/test/protocols/parity" tests this package.
package command
