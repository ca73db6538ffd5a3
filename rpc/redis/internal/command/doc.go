// Package command implements the Redis commands that work on keys, with one file for each
// data type or family of commands.
//
// A command is parsed into a Task, whose steps are pure functions of one key's state. The
// package performs no I/O and knows no connection: the caller runs the steps.
package command
