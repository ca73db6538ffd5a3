// Package redis serves Redis clients over RESP2 and RESP3. Like the other protocols, the package only
// translates requests for package entry. The wire format is in internal/resp, and the commands are in
// internal/command. This package has the connections, with sessions, MULTI blocks and pipelining.
//
// A command is parsed into a command.Task, whose steps each pair a key with an operation. For example,
// connection.take parses a plain SET into a command.Put, connection.start passes the Put to
// Gate.StartWrite, and connection.flush sends the reply. Likewise, GET is a command.Read, and INCR is a
// command.Update, which is atomic.
//
// The commands that a client has sent together form a batch, and take effect in order. Consecutive commands share a
// transaction, a bundle. If that fails without effect, they run one by one. A write that may still take effect halts
// the writes behind it. The replies are written in order, before more commands are parsed. So a slow client delays no
// other client.
//
// A MULTI block, a script, or a command with several keys runs as one atomic operation on a single key, or else as
// a transaction. WATCH, and a command.Task that is Divisible and too large for a transaction, is an entry.Group,
// which is validated and admitted as a whole, but runs key by key. At quorum, such a read shows one moment or fails.
//
// The command "go test ./rpc/redis ./ops/test/protocols/parity" tests this package.
package redis
