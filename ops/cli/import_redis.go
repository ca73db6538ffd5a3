package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/imports"
)

func (in *invocation) importRedisCommand() *cli.Command {
	i := &importing{in: in}
	var db int
	return &cli.Command{
		Name: "redis", ArgsUsage: "FILE|ADDR", Usage: "Import strings from a Redis server or its RDB file",
		Description: `Reads an RDB file, or a running server at HOST:PORT, redis://HOST:PORT or
rediss://HOST:PORT (with TLS). $REDIS_PASSWORD is the server's password. Works
with Redis, Valkey and KeyDB. Of a Redis Cluster, import each primary.

Values keep the time when they expire. Lists, hashes and other types are
counted, but not imported. Existing keys keep their values, unless -overwrite is
given. If an import was interrupted, run the command again to continue it.`,
		Flags: i.flags("tenant", &cli.IntFlag{Name: "db", Destination: &db, Usage: "`NUMBER` of the database to import", Validator: func(n int) error {
			if n < 0 {
				return errors.New("must not be negative")
			}
			return nil
		}}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			source := in.args[0]
			f, err := os.Open(source)
			if errors.Is(err, fs.ErrNotExist) && isAddress(source) {
				return i.run(ctx, []string{in.tenant}, func(ctx context.Context) error {
					return imports.ReadRedis(ctx, source, os.Getenv("REDIS_PASSWORD"), db, i)
				})
			}
			if err != nil {
				return err
			}
			defer f.Close()
			return i.run(ctx, []string{in.tenant}, func(ctx context.Context) error {
				if err := imports.ReadRDB(interruptible(ctx, f), db, i); err != nil {
					return fmt.Errorf("%s: %w", source, err)
				}
				return nil
			})
		}),
	}
}

func isAddress(s string) bool {
	_, _, err := net.SplitHostPort(s)
	return err == nil || strings.Contains(s, "://")
}
