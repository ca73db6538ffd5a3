// Package command has the Table of all Redis commands, and implements those on strings and keys.
//
// A command is parsed into a Task, whose steps are pure functions of one key's state. The
// package performs no I/O and knows no connection: the caller runs the steps.
//
// Two rules hold in one place each, so that no command can forget them. Command.Parse turns the keys that
// a client has sent into the stored keys of its database. Step.Apply checks and sets the type of a value.
package command
