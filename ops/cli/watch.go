package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (g *keyCommands) watchCommand() *cli.Command {
	return &cli.Command{
		Name: "watch", Usage: "Print keys when they change",
		Description: `The first lines are the keys that exist. After a failure the command continues
without missing a change, until it is interrupted. What is not printable text is
quoted. Programs should use -json, which prints one JSON object per line.
Its field resync is true for keys that exist and may not have changed. Its field
value_omitted is true if there is a value that is not printed. A key whose time
to live has ended is printed as expired.

If the cluster cannot tell what has changed, the command fails. With -relist, it
prints all keys again instead, between the lines reset and synced. A key that is
not among them was deleted.

With -tenants, one watch covers all present and future tenants of a pattern, and
needs a token for all tenants. Each line then begins with the tenant's id, or
has the field tenant_id. Further lines say that a listing of a tenant's keys
begins (reset) or has ended (synced), or that the tenant was deleted
(tenant_deleted). A tenant's error goes to standard error, and ends nothing.`,
		Flags: g.conn.flags("tenant", prefixFlag(&g.watchRequest.Prefix),
			boolFlag(&g.watchRequest.Values, "values", "print values, too, except those above 2 MiB"),
			boolFlag(&g.watchRequest.FromNow, "from-now", "leave out the keys that exist"),
			boolFlag(&g.watchRequest.Relist, "relist", "if changes were missed, print all keys again"),
			stringFlag(&g.tenants, "tenants", "`PATTERN` of tenants, instead of -tenant: 'shop-*' or '*'"),
			stringFlag(&g.shard, "shard", "with -tenants: only shard `I/N` of the tenants, from 0/4 to 3/4 for four")),
		Action: g.watch,
	}
}

func (g *keyCommands) watch(ctx context.Context, cmd *cli.Command) error {
	if cmd.IsSet("tenants") {
		return g.watchTenants(ctx, cmd)
	}
	if cmd.IsSet("shard") {
		return wrongUsage("-shard needs -tenants, such as -tenants '*'")
	}

	c, err := g.conn.client()
	if err != nil {
		return err
	}
	defer c.Close()
	out := bufio.NewWriter(g.out.stdout)
	listing := !g.watchRequest.FromNow
	begun := false
	for u, err := range c.Watch(ctx, g.watchRequest) {
		if ctx.Err() != nil {
			return nil // An interrupt is the normal end of a watch.
		}
		if err != nil {
			return explainWatchError(err)
		}
		switch {
		case !g.watchRequest.Relist: // Only the first listing can come, which needs no lines around it.
		case u.Reset:
			g.printEvent(out, "", "reset")
		case listing && !u.Resync:
			g.printEvent(out, "", "synced")
		}
		for i := range u.Changes {
			if err := g.printChange(out, "", &u.Changes[i], u.Resync); err != nil {
				return err
			}
		}
		if err := out.Flush(); err != nil {
			return err
		}
		if (listing || !begun) && !u.Resync && !g.out.json {
			fmt.Fprintln(g.out.stderr, "waiting for changes")
		}
		listing = u.Resync
		begun = true
	}
	return nil
}

// explainWatchError replaces the advice that the client gives to programs.
func explainWatchError(err error) error {
	failed, ok := errors.AsType[*client.Error](err)
	if !ok || !errors.Is(err, client.ErrChangesMissed) {
		return err
	}
	explained := *failed
	explained.Message = "the watch may have missed changes, also deletions; start it again, or use -relist"
	return &explained
}

// printChange prints a watched key in one line. resync means that the watch lists the existing keys,
// so this key may not have changed. tenant is empty unless the watch has many.
func (g *keyCommands) printChange(w io.Writer, tenant string, k *client.Change, resync bool) error {
	values := g.watchRequest.Values
	if g.out.json {
		m := &pb.KeyChange{
			Key: k.Key, Value: k.Value, Type: k.Type, Version: k.Version, Deleted: k.Deleted,
			Expired: k.Expired, ValueOmitted: k.Omitted || (!values && !k.Deleted),
		}
		if !k.UpdatedAt.IsZero() {
			m.UpdatedAt = k.UpdatedAt.UnixMilli()
		}
		if !k.ExpiresAt.IsZero() {
			m.ExpiresAtMs = k.ExpiresAt.UnixMilli()
		}
		object, err := appendObject(nil, m.ProtoReflect())
		if err != nil {
			return fmt.Errorf("print %q as JSON: %w", k.Key, err)
		}
		_, err = fmt.Fprintf(w, "{%s%s,\"resync\":%t}\n", tenantField(tenant), object[1:len(object)-1], resync)
		return err
	}
	what := "stored"
	value := ""
	switch {
	case k.Expired:
		what = "expired"
	case k.Deleted:
		what = "deleted"
	case resync:
		what = "exists"
	}
	switch {
	case k.Omitted:
		value = " (the value is too large)"
	case values && k.Type != "":
		value = " " + human.Text(string(k.Value))
	case values && !k.Deleted:
		value = " " + human.Quote(string(k.Value))
	}
	if k.Type != "" {
		value = " (" + k.Type + ")" + value
	}
	if tenant != "" {
		what = human.Word(tenant) + " " + what
	}
	_, err := fmt.Fprintf(w, "%s %s%s\n", what, human.Word(k.Key), value)
	return err
}
