package cli

import (
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/rpc/client"
)

// selectionFlags are the flags with which patch and delete choose among the keys that meet their conditions.
type selectionFlags struct {
	where             []string
	orderBy           string
	limit, maxVisited int
	scan, returning   bool
}

// flags returns the flags. Their help says that they need another one.
func (s *selectionFlags) flags(needs string) []cli.Flag {
	limit := limitFlag(&s.limit)
	limit.Usage = "with " + needs + ": " + limit.Usage
	maxVisited := maxVisitedFlag(&s.maxVisited)
	maxVisited.Usage = "with " + needs + ": as in query"
	return []cli.Flag{
		limit, maxVisited,
		boolFlag(&s.scan, "scan", "with "+needs+": read all keys of the prefix, instead of an index"),
		stringFlag(&s.orderBy, "order-by", "with -limit: take the first keys by these `FIELDS`, as in query"),
	}
}

// whereFlag returns the flag for the conditions.
func (s *selectionFlags) whereFlag() cli.Flag {
	return textsFlag(&s.where, "where", "with -prefix: only keys that meet this `CONDITION`")
}

// rejectWithout fails if one of the flags is set, because the command lacks the flag that they need.
func (s *selectionFlags) rejectWithout(cmd *cli.Command, needs string) error {
	for _, f := range s.flags(needs) {
		if name := f.Names()[0]; cmd.IsSet(name) {
			return wrongUsage("-%s needs %s", name, needs)
		}
	}
	return nil
}

// deleteWhere is delete with -where.
func (g *keyCommands) deleteWhere(ctx context.Context) error {
	if g.prefix == "" || g.version != "" || g.conn.consistency == "all" {
		return wrongUsage("-where needs -prefix, and allows neither -if-version nor -consistency all")
	}
	where, err := parseConditions(g.selection.where)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Delete the keys of tenant %s that begin with %q, and have %s?",
		g.conn.tenant, g.prefix, human.ShellLine(g.selection.where...))
	if err := g.out.confirmOnTerminal(ctx, g.yes, question); err != nil {
		return err
	}
	return g.changeWhere("deleted", where, func(c *client.Client, s client.Selection) (client.Changed, error) {
		return c.DeleteWhere(ctx, s)
	})
}

// patchWhere is patch with -prefix.
func (g *keyCommands) patchWhere(ctx context.Context, text []byte) error {
	inJSON, edits, err := parsePatch(text)
	if err != nil {
		return wrongUsage(`%v; want JSON such as {"where": [["cents", "<", 100]], "set": {"small": true}}`, err)
	}
	if inJSON == nil && len(g.selection.where) == 0 {
		return wrongUsage(`with -prefix, the patch needs conditions in "where", or -where as in -where 'cents<100'`)
	}
	inFlags, err := parseConditions(g.selection.where)
	if err != nil {
		return err
	}
	where := client.AllOf(inJSON, inFlags)
	return g.changeWhere("patched", where, func(c *client.Client, s client.Selection) (client.Changed, error) {
		return c.PatchWhere(ctx, s, edits)
	})
}

// changeWhere makes a change, and prints what it has done, even if it has failed on the way.
func (g *keyCommands) changeWhere(
	verb string, where client.Where, change func(*client.Client, client.Selection) (client.Changed, error),
) error {
	if g.conn.trace {
		return wrongUsage("-trace needs KEY instead of -prefix")
	}
	flags := &g.selection
	selection := client.Selection{
		Prefix: g.prefix, Where: where, OrderBy: splitFields(flags.orderBy), Scan: flags.scan,
		MaxVisited: flags.maxVisited, Returning: flags.returning, IdempotencyKey: g.conn.idempotencyKey,
	}
	if flags.limit > 0 {
		selection.Limit = flags.limit
	}
	c, err := g.conn.client()
	if err != nil {
		return err
	}
	defer c.Close()
	changed, failure := change(c, selection)

	summary := verb + " " + human.Count(int64(changed.Count), "key")
	switch {
	case flags.returning:
		g.listRequest = client.ListRequest{Values: true}
		err = g.printEntries(func(yield func(client.Entry, error) bool) {
			slices.Values(changed.Entries)(func(e client.Entry) bool { return yield(e, nil) })
		})
	case failure == nil:
		err = g.out.object(map[string]int{verb: changed.Count}, summary+"\n")
	}
	switch {
	case failure == nil:
		return err
	case changed.Count > 0:
		return fmt.Errorf("%s, and then: %w", summary, failure)
	}
	return failure
}

// parsePatch splits the JSON of a patch into its conditions, which may be nil, and its edits. Their values keep their
// spelling, even with half a surrogate pair.
func parsePatch(text []byte) (client.Where, client.Edits, error) {
	var patch struct {
		Where  jsontext.Value            `json:"where"`
		Set    map[string]jsontext.Value `json:"set"`
		Add    map[string]jsontext.Value `json:"add"`
		Append map[string]jsontext.Value `json:"append"`
		Remove []string                  `json:"remove"`
	}
	err := jsonv2.Unmarshal(text, &patch, jsonv2.RejectUnknownMembers(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		return nil, client.Edits{}, fmt.Errorf("the patch is malformed: %w", err)
	}
	edits := client.Edits{
		Set: rawValues(patch.Set), Add: rawValues(patch.Add), Append: rawValues(patch.Append), Remove: patch.Remove,
	}
	if patch.Where == nil {
		return nil, edits, nil
	}
	if patch.Where.Kind() == '[' {
		return client.RawWhere(json.RawMessage(patch.Where)), edits, nil
	}

	var equal map[string]jsontext.Value
	if patch.Where.Kind() != '{' || jsonv2.Unmarshal(patch.Where, &equal) != nil {
		return nil, client.Edits{}, errors.New(`"where" is no valid list of conditions`)
	}
	for field, value := range equal {
		if kind := value.Kind(); kind == '{' || kind == 'n' {
			return nil, client.Edits{}, fmt.Errorf(`"where" has an object or null for the field %q`, field)
		}
	}
	return rawValues(equal), edits, nil
}

func rawValues(members map[string]jsontext.Value) map[string]any {
	values := map[string]any{}
	for name, value := range members {
		values[name] = json.RawMessage(value)
	}
	return values
}
