package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/textfile"
	"github.com/pairdb/coordinator/ops/internal/ctxio"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (g *keyCommands) patchCommand() *cli.Command {
	return &cli.Command{
		Name: "patch", ArgsUsage: "[KEY] JSON", Usage: "Change some fields of JSON objects",
		Description: `JSON has up to 64 edits, and may have conditions:

{"where": [["left", ">", 0]], "add": {"left": -1}, "set": {"buyer.name": "ada"},
 "append": {"tags": "sold"}, "remove": ["note"]}

The other fields and the expiry stay. The sums of "add" are exact, and printed
as a JSON object. If the key is absent or "where" does not hold, nothing
changes, and the exit code is 4. With "initial": {...}, an absent key is patched
as if it had that object. With - as JSON, patch reads standard input.

  coordinator patch -prefix order/ -where 'cents<100' '{"set": {"small": true}}'

With -prefix instead of KEY, each key that meets -where and "where" is patched.
-where takes a condition as query does. The keys change in one transaction. If
they do not fit, the command goes on in portions only if repeating it would do
no harm, and otherwise changes nothing.`,
		Flags: g.conn.flags("tenant idempotency-key", append([]cli.Flag{
			g.conn.traceFlag(),
			stringFlag(&g.prefix, "prefix", "instead of KEY: the keys with this `PREFIX` that meet the conditions"),
			g.selection.whereFlag(),
			boolFlag(&g.selection.returning, "returning", "print the new value; with -prefix, as query does"),
		}, g.selection.flags("-prefix")...)...),
		Action: g.patch,
	}
}

func (g *keyCommands) patch(ctx context.Context, cmd *cli.Command) error {
	given := args(cmd)
	if (g.prefix == "") != (len(given) == 2) {
		return wrongUsage("patch takes either the arguments KEY JSON, or -prefix and JSON")
	}
	// An argument can begin with a byte order mark too, if it comes from "$(cat FILE)".
	var source io.Reader = strings.NewReader(given[len(given)-1])
	if given[len(given)-1] == "-" {
		source = ctxio.Reader(ctx, g.out.stdin)
	}
	edits, err := textfile.Read(source, maxTransactionFile)
	if err != nil {
		return fmt.Errorf("read the patch: %w", err)
	}
	if g.prefix != "" {
		return g.patchWhere(ctx, edits)
	}
	if len(g.selection.where) > 0 {
		return wrongUsage(`-where needs -prefix; for one key, write the conditions in "where" of the JSON`)
	}
	if err := g.selection.rejectWithout(cmd, "-prefix"); err != nil {
		return err
	}

	step := &pb.Step{Kind: pb.Step_KIND_PATCH, Key: given[0], Patch: string(edits), Returning: g.selection.returning}
	a, err := callTraced(ctx, g.conn, pb.CoordinatorServiceClient.Transact, &pb.TransactRequest{
		TenantId: g.conn.tenant, IdempotencyKey: g.conn.idempotencyKey, Then: []*pb.Step{step},
	})
	if err != nil {
		return withoutStepIndex(err)
	}
	if len(a.GetResults()) != 1 {
		return fmt.Errorf("the response has %d results, want 1", len(a.GetResults()))
	}

	result := a.GetResults()[0]
	if result.GetValueOmitted() {
		return errors.New("an earlier attempt has applied the patch, but its result was too large to be remembered")
	}
	sums := formatSums(result.GetSums())
	text := sums
	if g.selection.returning {
		text = string(result.GetValue())
	}
	return g.out.object(struct {
		Sums      json.RawMessage `json:"sums"`
		Value     []byte          `json:"value,omitempty"`
		Duplicate bool            `json:"is_duplicate"`
	}{json.RawMessage(sums), result.GetValue(), a.GetIsDuplicate()}, text+"\n")
}

// formatSums returns the sums of a patch as a JSON object in one line. The numbers keep all their digits.
func formatSums(sums map[string]string) string {
	var members []string
	for _, path := range slices.Sorted(maps.Keys(sums)) {
		name, _ := json.Marshal(path) // Every string can be encoded.
		members = append(members, fmt.Sprintf("%s:%s", name, sums[path]))
	}
	return "{" + strings.Join(members, ",") + "}"
}

// withoutStepIndex removes the index of a transaction's only step from an error, because the user has written no steps.
func withoutStepIndex(err error) error {
	failed, ok := errors.AsType[interface {
		error
		GRPCStatus() *status.Status
	}](err)
	if !ok {
		return err
	}
	s := failed.GRPCStatus().Proto()
	s.Message = strings.TrimPrefix(strings.TrimPrefix(s.Message, "step 0: "), "then[0]: ")
	return status.ErrorProto(s)
}
