package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) watchCommand() *cli.Command {
	var request client.WatchRequest
	return &cli.Command{
		Name: "watch", Usage: "Print keys when they change",
		Description: `The first lines are the keys that exist. After a failure the command continues
without missing a change, until it is interrupted. If keys may contain newlines
or other control characters, use -json, which prints one JSON object per line.
Its field resync is true for keys that exist and may not have changed. Its field
value_omitted is true if there is a value that is not printed.`,
		Flags: in.flags("tenant", prefixFlag(&request.Prefix),
			&cli.BoolFlag{Name: "values", Destination: &request.Values, Usage: "print values, too, except those above 2 MiB"},
			&cli.BoolFlag{Name: "from-now", Destination: &request.FromNow, Usage: "leave out the keys that exist"}),
		Action: in.does(func(ctx context.Context, in *invocation) error { return watchKeys(ctx, in, request) }),
	}
}

func watchKeys(ctx context.Context, in *invocation, request client.WatchRequest) error {
	c, err := in.endpoint().Client(client.Options{Tenant: in.tenant, MaxAttempts: remote.DefaultAttempts})
	if err != nil {
		return err
	}
	defer c.Close()
	out, listing := bufio.NewWriter(in.Stdout), true
	for u, err := range c.Watch(ctx, request) {
		if ctx.Err() != nil {
			return nil // the user has seen enough
		}
		if err != nil {
			return err
		}
		for i := range u.Changes {
			if err := in.printChange(out, &u.Changes[i], request.Values, u.Resync); err != nil {
				return err
			}
		}
		if err := out.Flush(); err != nil {
			return err
		}
		if listing && !u.Resync && !in.json {
			fmt.Fprintln(in.Stderr, "waiting for changes")
		}
		listing = u.Resync
	}
	return nil
}

// printChange prints a key in one line. Resync is set if it may not have changed.
func (in *invocation) printChange(w io.Writer, k *client.Change, values, resync bool) error {
	if in.json {
		m := &pb.KeyChange{Key: k.Key, Value: k.Value, Type: k.Type, Version: k.Version, Deleted: k.Deleted, ValueOmitted: k.Omitted || !values && !k.Deleted}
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
		_, err = fmt.Fprintf(w, "%s,\"resync\":%t}\n", object[:len(object)-1], resync)
		return err
	}
	what, value := "stored", ""
	switch {
	case k.Deleted:
		what = "deleted"
	case resync:
		what = "exists"
	}
	switch {
	case k.Omitted:
		value = " (the value is too large)"
	case values && k.Type != "":
		value = " " + string(k.Value)
	case values && !k.Deleted:
		value = fmt.Sprintf(" %q", k.Value)
	}
	if k.Type != "" {
		value = " (" + k.Type + ")" + value
	}
	_, err := fmt.Fprintf(w, "%s %s%s\n", what, in.printable(k.Key), value)
	return err
}
