package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v3"
)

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
	conn, err := in.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	out := bufio.NewWriterSize(in.Stdout, 1<<16)
	err = conn.EachKey(ctx, in.tenant, prefix, func(key string) error {
		if in.json {
			quoted, err := json.Marshal(key)
			if err != nil {
				return fmt.Errorf("print %q: %w", key, err)
			}
			key = string(quoted)
		}
		_, err := fmt.Fprintln(out, key)
		return err
	})
	if flushed := out.Flush(); err == nil {
		err = flushed
	}
	return err
}
