// Package redis serves Redis clients: RESP2 and RESP3. It
// translates, and passes everything else to package entry, as the other protocols do.
// The wire format is in internal/resp, and the table of commands is in internal/command.
// This package has the connections: sessions, transactions and the execution of commands.
//
// Each command is a pure function of one key's value, or several of these. A command that
// only reads runs it on the result of a plain read. A plain SET needs no function. All
// others are conditional operations, so nothing changes the key in between.
//
// The commands that a client has sent together form a batch. Those that name different keys
// run concurrently, those with the same key one after another. The replies are written
// in order, before more commands are parsed. So a slow client delays only itself.
//
// A MULTI block, and a command that moves data between keys, is a command.MultiKey. It is one
// conditional operation if it names one key, and otherwise a transaction. Every other command with
// several keys is an entry.Group: it is validated and admitted as a whole, but runs key by key.
package redis
