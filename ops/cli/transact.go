package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/textfile"
	"github.com/pairdb/coordinator/ops/internal/ctxio"
	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/txnjson"
)

// maxTransactionFile limits a transaction's JSON file, in bytes. The largest transaction fits, in base64.
const maxTransactionFile = 2 * coord.MaxValueBytes

func (g *keyCommands) transactCommand() *cli.Command {
	return &cli.Command{
		Name: "transact", ArgsUsage: "FILE",
		Usage: "Read and change several keys at one moment; with - as FILE, read standard input",
		Description: `FILE is a TransactRequest as JSON. If all comparisons hold, the steps of "then"
run. If not, those of "otherwise" run, and the exit code is 4. One line is
printed for each step that has run. Only -json prints versions and expiry times.

{"compare": [{"key": "order", "text": "open"}],
 "then": [{"kind": "increment", "key": "stock", "delta": -1, "min": 0},
          {"kind": "write", "key": "order", "text": "sent"}]}

The kinds are write, delete, read, increment and patch. A patch has the JSON of
the command patch, as in "patch": {"add": {"views": 1}}. A comparison has one of
absent, present, version and text. For any bytes, use "value_base64" instead of
"text".

Instead of "key", comparisons and the kinds read_range and delete_range take
"range" with prefix, start, end, reverse and limit. read_range also takes
include_values. {"lease": "NAME", "fencing_token": "N"} compares a lease.

A field that would count as left out is refused, such as a limit or ttl_seconds
of 0, an empty tenant_id, or an empty end in a deletion.`,
		Flags: g.conn.flags("tenant idempotency-key", g.conn.traceFlag()), Action: g.transact,
	}
}

func (g *keyCommands) transact(ctx context.Context, cmd *cli.Command) error {
	req, err := readTransaction(ctx, args(cmd)[0], g.out)
	if err != nil {
		return err
	}
	switch {
	case req.TenantId != "" && req.TenantId != g.conn.tenant && cmd.IsSet("tenant"):
		return wrongUsage("the tenant is %q, but tenant_id in the file is %q", g.conn.tenant, req.TenantId)
	case req.IdempotencyKey != "" && g.conn.idempotencyKey != "" && req.IdempotencyKey != g.conn.idempotencyKey:
		return wrongUsage("-idempotency-key differs from idempotency_key in the file")
	}
	req.TenantId = cmp.Or(req.TenantId, g.conn.tenant)
	req.IdempotencyKey = cmp.Or(req.IdempotencyKey, g.conn.idempotencyKey)
	a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.Transact, req)
	if err != nil {
		return err
	}
	steps := req.GetThen()
	if !a.GetMatched() {
		steps = req.GetOtherwise()
		g.out.notice(`a comparison does not hold, so the steps of "then" have not run`)
	}
	if a.GetIsDuplicate() {
		g.out.notice("this is the result of an earlier attempt")
	}
	if err := g.out.message(a, formatSteps(steps, a.GetResults())); err != nil || a.GetMatched() {
		return err
	}
	return &exit{code: ExitCondition}
}

// formatSteps returns one line for each step of a transaction, and for each key of a range that was read.
func formatSteps(steps []*pb.Step, results []*pb.StepResult) string {
	var b strings.Builder
	for i, r := range results[:min(len(results), len(steps))] {
		verb := "read"
		subject := human.Word(steps[i].GetKey())
		value := showValue(r.Value, r.Type, r.ValueOmitted)
		if r.GetAbsent() {
			value = " (not found)"
		}
		switch steps[i].GetKind() {
		case pb.Step_KIND_WRITE:
			verb = "stored"
			value = ""
		case pb.Step_KIND_DELETE:
			verb = "deleted"
			value = ""
		case pb.Step_KIND_INCREMENT:
			verb = "incremented"
		case pb.Step_KIND_PATCH:
			verb = "patched"
			value = ""
			if len(r.Sums) > 0 {
				value = " " + formatSums(r.Sums)
			}
			if steps[i].GetReturning() {
				value += showValue(r.Value, r.Type, r.ValueOmitted)
			}
		case pb.Step_KIND_READ_RANGE:
			subject = human.Count(int64(len(r.Entries)), "key")
			value = ""
		case pb.Step_KIND_DELETE_RANGE:
			verb = "deleted"
			subject = human.Count(int64(r.Deleted), "key")
			value = ""
			if r.Deleted > 0 {
				value = ", up to " + human.Word(r.LastKey)
			}
		}
		fmt.Fprintf(&b, "%s %s%s\n", verb, subject, value)
		for _, e := range r.Entries {
			if steps[i].IncludeValues {
				value = showValue(e.Value, e.Type, e.ValueOmitted)
			}
			fmt.Fprintf(&b, "  %s%s\n", human.Word(e.Key), value)
		}
	}
	return b.String()
}

func showValue(value []byte, collection string, omitted bool) string {
	text := " = " + human.Text(string(value))
	if omitted {
		text = " (the value does not fit into the response)"
	}
	if collection != "" {
		text = " (" + collection + ")" + text
	}
	return text
}

// readTransaction parses the file at path, or standard input if the path is "-".
func readTransaction(ctx context.Context, path string, from *terminal) (*pb.TransactRequest, error) {
	name := path
	if path == "-" {
		name = "standard input"
	}
	file, err := from.open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := textfile.Read(ctxio.Reader(ctx, file), maxTransactionFile)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}

	req := new(pb.TransactRequest)
	if text, err = txnjson.ExpandFile(text); err == nil {
		err = protojson.Unmarshal(text, req)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is not a transaction (-h has an example): %w", name, err)
	}
	if err := txnjson.RejectUnset(text, req); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return req, nil
}
