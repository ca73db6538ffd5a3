package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v3"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/bulk"
	"github.com/pairdb/coordinator/ops/internal/ctxio"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// keyCommands are the commands that read, write, list and watch keys.
type keyCommands struct {
	conn *connection
	out  *terminal

	ttl          time.Duration
	absent       bool
	version      string
	least, most  int64
	prefix       string
	yes          bool
	listRequest  client.ListRequest
	watchRequest client.WatchRequest
	tenants      string
	shard        string
	selection    selectionFlags
}

func (g *keyCommands) putCommand() *cli.Command {
	return &cli.Command{
		Name: "put", Aliases: []string{"set"}, ArgsUsage: "KEY VALUE",
		Usage: "Write a value; with - as VALUE, read it from standard input",
		Flags: g.conn.flags("tenant consistency idempotency-key",
			ttlFlag(&g.ttl, "time until the value expires"),
			boolFlag(&g.absent, "if-absent", "write only if the key does not exist"),
			versionFlag(&g.version), g.conn.traceFlag()),
		Action: g.put,
	}
}

func ttlFlag(ttl *time.Duration, usage string) cli.Flag {
	return &cli.DurationFlag{Name: "ttl", Destination: ttl, HideDefault: true,
		Usage: usage + ", in whole seconds, such as 90s or 24h; default: never",
		Validator: func(d time.Duration) error {
			if d <= 0 || d%time.Second != 0 {
				return errors.New("want a whole number of seconds, at least 1s")
			}
			return nil
		}}
}

func versionFlag(version *string) cli.Flag {
	return stringFlag(version, "if-version", "only if the value has this `VERSION`, as get -json prints it")
}

// ifVersion returns the condition that a key has the given version, or nil if version is empty.
func ifVersion(version string) *pb.Condition {
	if version == "" {
		return nil
	}
	return &pb.Condition{Test: &pb.Condition_Version{Version: version}}
}

func (g *keyCommands) put(ctx context.Context, cmd *cli.Command) error {
	condition := ifVersion(g.version)
	if g.absent {
		if condition != nil {
			return wrongUsage("-if-absent and -if-version exclude each other")
		}
		condition = &pb.Condition{Test: &pb.Condition_Absent{Absent: true}}
	}
	value := []byte(args(cmd)[1])
	if args(cmd)[1] == "-" {
		var err error
		if value, err = io.ReadAll(io.LimitReader(ctxio.Reader(ctx, g.out.stdin), coord.MaxValueBytes+1)); err != nil {
			return fmt.Errorf("read the value from standard input: %w", err)
		}
		if len(value) > coord.MaxValueBytes {
			return fmt.Errorf("the value on standard input is longer than %d bytes", coord.MaxValueBytes)
		}
	}
	a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.WriteKeyValue, &pb.WriteKeyValueRequest{
		TenantId: g.conn.tenant, Key: args(cmd)[0], Value: value, Consistency: g.conn.consistency,
		IdempotencyKey: g.conn.idempotencyKey,
		TtlSeconds:     int64(g.ttl / time.Second), Condition: condition,
	})
	if err != nil {
		return err
	}
	return g.printWrite("stored", a)
}

func (g *keyCommands) getCommand() *cli.Command {
	return &cli.Command{
		Name: "get", ArgsUsage: "KEY", Usage: "Print a value, without a newline",
		Description: "A collection is printed as JSON, and its type on standard error.",
		Flags:       g.conn.flags("tenant consistency", g.conn.traceFlag()), Action: g.get,
	}
}

func (g *keyCommands) get(ctx context.Context, cmd *cli.Command) error {
	a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.ReadKeyValue, &pb.ReadKeyValueRequest{
		TenantId: g.conn.tenant, Key: args(cmd)[0], Consistency: g.conn.consistency,
	})
	if isAbsent(err) {
		if other := g.otherSpelling(ctx, args(cmd)[0]); other != "" {
			return fmt.Errorf("%w, but %q exists", err, other)
		}
	}
	if err != nil {
		return err
	}
	if a.GetType() != "" && !g.out.json {
		fmt.Fprintln(g.out.stderr, "type:", a.GetType())
	}
	if g.out.json || g.out.isTerminal(g.out.stdout) {
		return g.out.message(a, string(a.GetValue()))
	}
	_, err = g.out.stdout.Write(a.GetValue()) // A pipe or a file gets exactly the bytes.
	return err
}

func (g *keyCommands) deleteCommand() *cli.Command {
	return &cli.Command{
		Name:      "delete",
		Aliases:   []string{"del"},
		ArgsUsage: "[KEY]...",
		Usage:     "Delete keys, or those with a prefix that meet some conditions",
		Description: `Succeeds if nothing exists. Keys are deleted one by one, and with -prefix after
a confirmation. If that was interrupted, run the command again to continue it.

  coordinator delete -prefix cart/ -where 'state="left"'

-where takes a condition as query does. The keys are then deleted in one
transaction. If they do not fit, the command goes on in portions, or fails with
-limit or -returning. Only a terminal is asked for a confirmation.`,
		Flags: g.conn.flags("tenant consistency idempotency-key", append([]cli.Flag{
			versionFlag(&g.version), g.conn.traceFlag(), yesFlag(&g.yes),
			stringFlag(&g.prefix, "prefix", "instead of KEY: all keys with this `PREFIX`"),
			g.selection.whereFlag(),
			boolFlag(&g.selection.returning, "returning", "with -where: print the keys and values, as query does"),
		}, g.selection.flags("-where")...)...),
		Action: g.delete,
	}
}

func (g *keyCommands) delete(ctx context.Context, cmd *cli.Command) error {
	if (g.prefix == "") == (len(args(cmd)) == 0) {
		return wrongUsage("delete takes either the argument KEY or -prefix")
	}
	if len(g.selection.where) > 0 {
		return g.deleteWhere(ctx)
	}
	if g.selection.returning {
		return wrongUsage("-returning needs -where")
	}
	if err := g.selection.rejectWithout(cmd, "-where"); err != nil {
		return err
	}
	if len(args(cmd)) != 1 {
		return g.conn.connected(g.deleteMany)(ctx, cmd)
	}
	a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.DeleteKeyValue, &pb.DeleteKeyValueRequest{
		TenantId: g.conn.tenant, Key: args(cmd)[0], Consistency: g.conn.consistency,
		IdempotencyKey: g.conn.idempotencyKey, Condition: ifVersion(g.version),
	})
	if err != nil {
		return err
	}
	return g.printWrite("deleted", a)
}

func (g *keyCommands) deleteMany(ctx context.Context, cmd *cli.Command, conn *remote.Conn) error {
	confirmed := g.yes || g.prefix == ""
	keys := slices.Compact(slices.Sorted(slices.Values(args(cmd))))
	switch {
	case slices.Contains(keys, ""):
		return wrongUsage("one KEY is empty, so no key was deleted")
	case g.version != "" || g.conn.trace:
		return wrongUsage("-if-version and -trace need KEY instead of -prefix or several keys")
	case !confirmed && !g.out.isTerminal(g.out.stdin):
		return wrongUsage("-prefix needs -yes if there is no terminal for a confirmation")
	}
	if err := g.out.confirm(ctx, confirmed,
		fmt.Sprintf("Delete all keys of tenant %s that begin with %q?", g.conn.tenant, g.prefix)); err != nil {
		return err
	}
	each := client.WriteRequest{
		Tenant: g.conn.tenant, Level: client.Level(g.conn.consistency), IdempotencyKey: g.conn.idempotencyKey,
	}
	n, err := bulk.Delete(ctx, conn, g.prefix, keys, each, g.out)
	if err != nil {
		return err
	}
	return g.out.object(map[string]int64{"deleted": n}, fmt.Sprintf("deleted %s\n", human.Count(n, "key")))
}

func (g *keyCommands) incrementCommand() *cli.Command {
	return &cli.Command{
		Name: "incr", ArgsUsage: "KEY [N]", Usage: "Add N or 1 to a number, and print the result",
		Flags: g.conn.flags("tenant idempotency-key",
			&cli.Int64Flag{
				Name: "min", Destination: &g.least, HideDefault: true,
				Usage: "change nothing if the result would be less than `N`",
			},
			&cli.Int64Flag{
				Name: "max", Destination: &g.most, HideDefault: true,
				Usage: "change nothing if the result would be more than `N`",
			},
			ttlFlag(&g.ttl, "if the key does not exist yet: time until it expires"), g.conn.traceFlag()),
		Action: func(ctx context.Context, cmd *cli.Command) (err error) {
			request := &pb.IncrementKeyValueRequest{
				TenantId: g.conn.tenant, Key: args(cmd)[0], IdempotencyKey: g.conn.idempotencyKey,
				Delta: 1, TtlSeconds: int64(g.ttl / time.Second),
			}
			if cmd.IsSet("min") {
				request.Min = &g.least
			}
			if cmd.IsSet("max") {
				request.Max = &g.most
			}
			if len(args(cmd)) == 2 {
				if request.Delta, err = strconv.ParseInt(args(cmd)[1], 10, 64); err != nil {
					return wrongUsage("%q is not a whole number", args(cmd)[1])
				}
			}
			a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.IncrementKeyValue, request)
			if err != nil {
				return err
			}
			return g.out.messagef(a, "%d\n", a.GetValue())
		},
	}
}

// writeResponse is the response to a write or to a deletion.
type writeResponse interface {
	proto.Message
	GetKey() string
	GetConsistency() string
	GetReplicaCount() int32
	GetIsDuplicate() bool
}

func (g *keyCommands) printWrite(verb string, a writeResponse) error {
	how := human.Count(int64(a.GetReplicaCount()), "replica")
	if a.GetIsDuplicate() {
		how += ", by an earlier attempt"
	}
	return g.out.messagef(a, "%s %s at %s: %s\n", verb, human.Text(a.GetKey()), a.GetConsistency(), how)
}

func (g *keyCommands) keysCommand() *cli.Command {
	r := &g.listRequest
	return &cli.Command{
		Name: "keys", Aliases: []string{"ls"}, Usage: "Print the keys of a tenant, one per line",
		Description: `Keys are listed in the order of their bytes. With -values, a tab and the value
follow each key. -metadata puts the version, the size in bytes and the expiry
before the value. What is not printable text is quoted, except that a pipe gets
keys unchanged without these two flags. Programs should use -json: it prints one
JSON string per line, or with either flag one object.`,
		Flags: g.conn.flags("tenant", prefixFlag(&r.Prefix),
			stringFlag(&r.Start, "start", "only this `KEY` and higher keys"),
			stringFlag(&r.End, "end", "only keys below this `KEY`"),
			stringFlag(&r.After, "after", "only what would be listed after this `KEY`"),
			stringFlag(&r.Delimiter, "delimiter", "list folders, which end with this `TEXT`, instead of their keys"),
			boolFlag(&r.Metadata, "metadata", "print versions, sizes and expiries, too"),
			boolFlag(&r.Reverse, "reverse", "list the same keys from the highest"),
			boolFlag(&r.Atomic, "atomic", "list at one moment; fail beyond 10,000 keys, or 4 MiB that keep changing"),
			boolFlag(&r.Values, "values", "print values, too"),
			limitFlag(&r.Limit)),
		Action: g.list,
	}
}

func prefixFlag(prefix *string) cli.Flag {
	return stringFlag(prefix, "prefix", "only keys with this `PREFIX`")
}

func (g *keyCommands) list(ctx context.Context, _ *cli.Command) error {
	c, err := g.conn.client()
	if err != nil {
		return err
	}
	defer c.Close()
	return g.printEntries(c.List(ctx, g.listRequest))
}

func (g *keyCommands) printEntries(entries iter.Seq2[client.Entry, error]) error {
	out := bufio.NewWriterSize(g.out.stdout, 1<<16)
	for e, err := range entries {
		if err == nil {
			err = g.printEntry(out, &e)
		}
		if err != nil {
			return cmp.Or(err, out.Flush())
		}
	}
	return out.Flush()
}

// printEntry prints a listed key in one line.
func (g *keyCommands) printEntry(w io.Writer, e *client.Entry) (err error) {
	r := &g.listRequest
	switch detailed := r.Values || r.Metadata; {
	case g.out.json && detailed:
		err = json.NewEncoder(w).Encode(entryObject(r, e))
	case g.out.json:
		err = json.NewEncoder(w).Encode(e.Key)
	case detailed:
		_, err = fmt.Fprintln(w, entryLine(r, e))
	case g.out.isTerminal(g.out.stdout):
		_, err = fmt.Fprintln(w, human.Text(e.Key))
	default: // Scripts pass these keys to other commands.
		_, err = fmt.Fprintln(w, e.Key)
	}
	return err
}

func entryObject(r *client.ListRequest, e *client.Entry) any {
	if e.Folder {
		return map[string]string{"prefix": e.Key}
	}
	object := struct {
		Key     string `json:"key"`
		Value   []byte `json:"value,omitzero"`
		Type    string `json:"type,omitempty"`
		Version string `json:"version,omitempty"`
		Size    *int   `json:"size,omitempty"`
		Expires int64  `json:"expires_at_ms"`
	}{Key: e.Key, Type: e.Type, Version: e.Version}
	object.Expires = max(e.ExpiresAt.UnixMilli(), 0) // The zero Time is negative in Unix milliseconds.
	if r.Values {
		object.Value = append([]byte{}, e.Value...)
	}
	if r.Metadata {
		object.Size = &e.Size
	}
	return object
}

func entryLine(r *client.ListRequest, e *client.Entry) string {
	line := human.Text(e.Key)
	if r.Metadata && !e.Folder {
		expires := "never"
		if !e.ExpiresAt.IsZero() {
			expires = e.ExpiresAt.UTC().Format(time.RFC3339)
		}
		line += fmt.Sprintf("\t%s\t%d\t%s", e.Version, e.Size, expires)
	}
	if r.Values && !e.Folder {
		line += "\t" + human.Text(string(e.Value))
	}
	return line
}

func limitFlag(limit *int) *cli.IntFlag {
	return &cli.IntFlag{Name: "limit", Destination: limit, HideDefault: true,
		Usage: "at most this `NUMBER` of keys", Validator: between(1, math.MaxInt, "must be at least 1")}
}
