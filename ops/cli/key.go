package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/ctxio"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) putCommand() *cli.Command {
	var ttl time.Duration
	var absent bool
	var version string
	return &cli.Command{
		Name: "put", ArgsUsage: "KEY VALUE", Usage: "Write a value; with - as VALUE, read it from standard input",
		Flags: in.flags("tenant consistency idempotency-key",
			ttlFlag(&ttl, "time until the value expires"),
			&cli.BoolFlag{Name: "if-absent", Destination: &absent, Usage: "write only if the key does not exist"},
			versionFlag(&version), in.traceFlag()),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			condition := ifVersion(version)
			if absent {
				if condition != nil {
					return wrongUsage("-if-absent and -if-version exclude each other")
				}
				condition = &pb.Condition{Test: &pb.Condition_Absent{Absent: true}}
			}
			return put(ctx, in, int64(ttl/time.Second), condition)
		}),
	}
}

func ttlFlag(ttl *time.Duration, usage string) cli.Flag {
	return &cli.DurationFlag{Name: "ttl", Destination: ttl, HideDefault: true, Usage: usage + ", in whole seconds, such as 90s or 24h; default: never", Validator: func(d time.Duration) error {
		if d <= 0 || d%time.Second != 0 {
			return errors.New("want a whole number of seconds, at least 1s")
		}
		return nil
	}}
}

func versionFlag(version *string) cli.Flag {
	return &cli.StringFlag{Name: "if-version", Destination: version, Usage: "only if the value has this `VERSION`, as get -json prints it"}
}

// ifVersion returns the condition that a value has a version, nil if the flag is not given.
func ifVersion(version string) *pb.Condition {
	if version == "" {
		return nil
	}
	return &pb.Condition{Test: &pb.Condition_Version{Version: version}}
}

func put(ctx context.Context, in *invocation, ttl int64, condition *pb.Condition) error {
	value := []byte(in.args[1])
	if in.args[1] == "-" {
		var err error
		if value, err = io.ReadAll(io.LimitReader(ctxio.Reader(ctx, in.Stdin), coord.MaxValueBytes+1)); err != nil {
			return fmt.Errorf("read the value from standard input: %w", err)
		}
		if len(value) > coord.MaxValueBytes {
			return fmt.Errorf("the value on standard input is longer than %d bytes", coord.MaxValueBytes)
		}
	}
	a, err := callTraced(ctx, in, pb.CoordinatorServiceClient.WriteKeyValue, &pb.WriteKeyValueRequest{
		TenantId: in.tenant, Key: in.args[0], Value: value, Consistency: in.consistency, IdempotencyKey: in.idempotencyKey,
		TtlSeconds: ttl, Condition: condition,
	})
	if err != nil {
		return err
	}
	return in.output(a, printf("stored %s at %s: %s%s\n", a.GetKey(), a.GetConsistency(), replicas(a.GetReplicaCount()), duplicate(a.GetIsDuplicate())))
}

func (in *invocation) getCommand() *cli.Command {
	return &cli.Command{
		Name: "get", ArgsUsage: "KEY", Usage: "Print a value, without a newline",
		Description: "A collection is printed as JSON, and its type on standard error.",
		Flags:       in.flags("tenant consistency", in.traceFlag()), Action: in.does(get),
	}
}

func get(ctx context.Context, in *invocation) error {
	a, err := callTraced(ctx, in, pb.CoordinatorServiceClient.ReadKeyValue, &pb.ReadKeyValueRequest{
		TenantId: in.tenant, Key: in.args[0], Consistency: in.consistency,
	})
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error {
		if a.GetType() != "" {
			fmt.Fprintln(in.Stderr, "type:", a.GetType())
		}
		_, err := w.Write(a.GetValue())
		return err
	})
}

func (in *invocation) deleteCommand() *cli.Command {
	var version string
	return &cli.Command{
		Name: "delete", ArgsUsage: "KEY", Usage: "Delete a key; succeeds if it does not exist",
		Flags:  in.flags("tenant consistency idempotency-key", versionFlag(&version), in.traceFlag()),
		Action: in.does(func(ctx context.Context, in *invocation) error { return deleteKey(ctx, in, ifVersion(version)) }),
	}
}

func deleteKey(ctx context.Context, in *invocation, condition *pb.Condition) error {
	a, err := callTraced(ctx, in, pb.CoordinatorServiceClient.DeleteKeyValue, &pb.DeleteKeyValueRequest{
		TenantId: in.tenant, Key: in.args[0], Consistency: in.consistency, IdempotencyKey: in.idempotencyKey, Condition: condition,
	})
	if err != nil {
		return err
	}
	return in.output(a, printf("deleted %s at %s: %s%s\n", a.GetKey(), a.GetConsistency(), replicas(a.GetReplicaCount()), duplicate(a.GetIsDuplicate())))
}

func (in *invocation) incrementCommand() *cli.Command {
	var least, most int64
	var ttl time.Duration
	return &cli.Command{
		Name: "incr", ArgsUsage: "KEY [N]", Usage: "Add N or 1 to a number, and print the result",
		Flags: in.flags("tenant idempotency-key",
			&cli.Int64Flag{Name: "min", Destination: &least, HideDefault: true, Usage: "change nothing if the result would be less than `N`"},
			&cli.Int64Flag{Name: "max", Destination: &most, HideDefault: true, Usage: "change nothing if the result would be more than `N`"},
			ttlFlag(&ttl, "if the key does not exist yet: time until it expires"), in.traceFlag()),
		Action: in.does(func(ctx context.Context, in *invocation) (err error) {
			request := &pb.IncrementKeyValueRequest{
				TenantId: in.tenant, Key: in.args[0], IdempotencyKey: in.idempotencyKey, Delta: 1, TtlSeconds: int64(ttl / time.Second),
			}
			if in.command.IsSet("min") {
				request.Min = &least
			}
			if in.command.IsSet("max") {
				request.Max = &most
			}
			if len(in.args) == 2 {
				if request.Delta, err = strconv.ParseInt(in.args[1], 10, 64); err != nil {
					return wrongUsage("%q is not a whole number", in.args[1])
				}
			}
			a, err := callTraced(ctx, in, pb.CoordinatorServiceClient.IncrementKeyValue, request)
			if err != nil {
				return err
			}
			return in.output(a, printf("%d\n", a.GetValue()))
		}),
	}
}

func replicas(n int32) string {
	if n == 1 {
		return "1 replica"
	}
	return fmt.Sprintf("%d replicas", n)
}

func duplicate(is bool) string {
	if is {
		return ", by an earlier attempt"
	}
	return ""
}

func (in *invocation) keysCommand() *cli.Command {
	var prefix string
	return &cli.Command{
		Name: "keys", Usage: "Print the keys of a tenant, one per line",
		Description: `Keys are listed in the order of their tokens. If keys may contain newlines or
other control characters, use -json, which prints one JSON string per line.`,
		Flags:  in.flags("tenant", prefixFlag(&prefix)),
		Action: in.does(func(ctx context.Context, in *invocation) error { return listKeys(ctx, in, prefix) }),
	}
}

func prefixFlag(prefix *string) cli.Flag {
	return &cli.StringFlag{Name: "prefix", Destination: prefix, Usage: "only keys with this `PREFIX`"}
}

func listKeys(ctx context.Context, in *invocation, prefix string) error {
	conn, err := in.endpoint().Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	out := bufio.NewWriterSize(in.Stdout, 1<<16)
	err = conn.EachKey(ctx, &pb.ScanKeysRequest{TenantId: in.tenant, Prefix: prefix}, func(key string, _ *pb.ScannedValue) error {
		if in.json {
			quoted, err := json.Marshal(key)
			if err != nil {
				return fmt.Errorf("print %q: %w", key, err)
			}
			key = string(quoted)
		} else {
			key = in.printable(key)
		}
		_, err := fmt.Fprintln(out, key)
		return err
	})
	if flushed := out.Flush(); err == nil {
		err = flushed
	}
	return err
}
