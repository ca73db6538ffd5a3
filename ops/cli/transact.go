package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"

	"github.com/urfave/cli/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/ctxio"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// maxTransactionFile limits a transaction's JSON file, in bytes. The largest transaction fits, in base64.
const maxTransactionFile = 2 * coord.MaxValueBytes

func (g *keyCommands) transactCommand() *cli.Command {
	return &cli.Command{
		Name: "transact", ArgsUsage: "FILE", Usage: "Read and change several keys at one moment; with - as FILE, read standard input",
		Description: `FILE is a TransactRequest as JSON, with values in base64. If all comparisons
hold, the steps of "then" run. If not, those of "otherwise" run, and the exit
code is 4. The response is printed as JSON.

{"compare": [{"key": "b", "present": true}],
 "then": [{"kind": "KIND_INCREMENT", "key": "a", "delta": -10, "min": 0},
          {"kind": "KIND_INCREMENT", "key": "b", "delta": 10}]}

Tests are absent, present, version and value. The other kinds are KIND_WRITE,
KIND_DELETE and KIND_READ.`,
		Flags: g.conn.flags("tenant idempotency-key", g.conn.traceFlag()), Action: g.transact,
	}
}

func (g *keyCommands) transact(ctx context.Context, cmd *cli.Command) error {
	req, err := readTransaction(ctx, args(cmd)[0], g.out.stdin)
	if err != nil {
		return err
	}
	switch {
	case req.TenantId != "" && req.TenantId != g.conn.tenant && cmd.IsSet("tenant"):
		return wrongUsage("the tenant is %q, but tenant_id in the file is %q", g.conn.tenant, req.TenantId)
	case req.IdempotencyKey != "" && g.conn.idempotencyKey != "" && req.IdempotencyKey != g.conn.idempotencyKey:
		return wrongUsage("-idempotency-key differs from idempotency_key in the file")
	}
	req.TenantId, req.IdempotencyKey = cmp.Or(req.TenantId, g.conn.tenant), cmp.Or(req.IdempotencyKey, g.conn.idempotencyKey)
	a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.Transact, req)
	if err != nil {
		return err
	}
	g.out.json = true
	if err := g.out.message(a, nil); err != nil || a.GetMatched() {
		return err
	}
	return &exit{code: ExitCondition}
}

// readTransaction parses the file at path, or stdin if the path is "-".
func readTransaction(ctx context.Context, path string, stdin io.Reader) (*pb.TransactRequest, error) {
	name, source := "standard input", stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		name, source = path, file
	}
	text, err := io.ReadAll(io.LimitReader(ctxio.Reader(ctx, source), maxTransactionFile+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if len(text) > maxTransactionFile {
		return nil, fmt.Errorf("%s has more than %d bytes; a transaction stores at most %d", name, maxTransactionFile, coord.MaxChangedBytes)
	}
	req := new(pb.TransactRequest)
	if err := protojson.Unmarshal(text, req); err != nil {
		return nil, fmt.Errorf("%s is not a transaction (-h has an example): %w", name, err)
	}
	return req, nil
}
