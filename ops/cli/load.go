package cli

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/bulk"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

// loadCommand is the command "load".
type loadCommand struct {
	conn *connection
	out  *terminal

	opts   bulk.LoadOptions
	format string
}

func (g *loadCommand) command() *cli.Command {
	return &cli.Command{
		Name: "load", ArgsUsage: "FILE", Usage: "Write keys and values from a dump, or documents from JSON or CSV",
		Description: `With -key, FILE has documents: JSON Lines, a JSON array, or CSV with a header.

  coordinator load -key 'user/{id}' users.json
  coordinator load -key 'order/{id}' -number cents -boolean paid orders.csv

A name in braces is a field, and {{ and }} stand for braces. A field is escaped
as one part of the key, unless it is the whole template. A document fails if an
earlier one has its key. The ids, dates and numbers of mongoexport become plain
JSON. The cells of CSV are text, except for the columns of -number, -boolean and
-json-cell. An empty cell is a missing field, and "" is the empty text.

Without -key, each line is {"key":"...","value":"..."}, as dump prints it. The
value may also be a JSON object or array, or "value_base64" may replace it.
A line with "expires_at_ms" expires at this time, in milliseconds since 1970. A
collection has "type" (hash, set, zset or list) and "members" instead of a
value. Both are written at least at consistency quorum. "db" is a database of
the Redis protocol. "key_base64" replaces "key" if that is empty or not text.
A line with any other field, or with the same field twice, fails.
Of two lines with one key, the later wins.

With - as FILE, load reads standard input. Writes that fail because of overload
or a missing quorum are retried. Loading a file again is safe if nobody else
writes the same keys.`,
		Flags: g.conn.flags("tenant consistency idempotency-key",
			&cli.GenericFlag{
				Name: "key", Value: keyFlag{&g.opts.Key, &g.conn.endpoint.Key}, Sources: fromEnv(keyVariable),
				HideDefault: true,
				Usage: "`TEMPLATE` of the documents' keys, with a field in braces; give -key again, " +
					"without braces, for the PEM file with the private key of -cert, which can also come from",
			},
			&cli.StringFlag{
				Name: "format", Destination: &g.format,
				Usage: "`FORMAT` of the documents: json or csv; default: csv for *.csv and *.tsv",
			},
			textsFlag(&g.opts.Numbers, "number", "`NAME` of a column of CSV that has numbers"),
			boolFlag(&g.opts.DecimalComma, "decimal-comma", "the cells of -number look like 1234,5 or 1.234,5"),
			textsFlag(&g.opts.Booleans, "boolean", "`NAME` of a column of CSV that has true or false, t or f, 1 or 0"),
			textsFlag(&g.opts.JSONCells, "json-cell", "`NAME` of a column of CSV that has JSON"),
			concurrencyFlag(&g.opts.Concurrency, writesInFlight),
			maxErrorsFlag(&g.opts.MaxErrors, "records")),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := g.chooseFormat(args(cmd)[0]); err != nil {
				return err
			}
			return g.conn.connected(g.run)(ctx, cmd)
		},
	}
}

func (g *loadCommand) chooseFormat(path string) error {
	extension := strings.ToLower(filepath.Ext(path))
	g.opts.CSV = g.format == "csv" || (g.format == "" && (extension == ".csv" || extension == ".tsv"))
	typeFlag := g.typeFlag()
	switch {
	case g.format != "" && g.format != "json" && g.format != "csv":
		return wrongUsage("-format is %q, want json or csv", g.format)
	case g.opts.Key == nil && (g.format == "csv" || typeFlag != ""):
		return wrongUsage("CSV needs -key, such as -key 'user/{id}'")
	case typeFlag != "" && !g.opts.CSV:
		return wrongUsage("%s is only for CSV; if the file is CSV, add -format csv", typeFlag)
	case g.opts.DecimalComma && len(g.opts.Numbers) == 0:
		return wrongUsage("-decimal-comma needs -number, which names a column with numbers")
	}
	return nil
}

// typeFlag returns one of the given flags that say what a column has, or "".
func (g *loadCommand) typeFlag() string {
	switch {
	case len(g.opts.Numbers) > 0:
		return "-number"
	case len(g.opts.Booleans) > 0:
		return "-boolean"
	case len(g.opts.JSONCells) > 0:
		return "-json-cell"
	}
	return ""
}

func (g *loadCommand) run(ctx context.Context, cmd *cli.Command, conn *remote.Conn) error {
	g.opts.Tenant = g.conn.tenant
	g.opts.Consistency = g.conn.consistency
	g.opts.IdempotencyKey = g.conn.idempotencyKey
	input, err := g.out.open(args(cmd)[0])
	if err != nil {
		return err
	}
	defer input.Close()

	result, err := bulk.Load(ctx, conn, input, g.opts, g.out)
	if result != nil && g.out.json {
		return errors.Join(err, g.out.object(result, ""))
	}
	return err
}

// keyFlag is the flag -key of load. Every command that connects has a flag with this name for the client's private key,
// so here a value is a template only if it has braces, and names no file.
type keyFlag struct {
	template   **bulk.KeyTemplate
	privateKey *string
}

func (f keyFlag) Set(value string) (err error) {
	_, missing := os.Stat(value)
	switch {
	case value == "":
		return errors.New("it is empty; give it a value, or leave it out")
	case !strings.ContainsAny(value, "{}") || missing == nil:
		*f.privateKey = value
		return nil
	case *f.template != nil:
		return errors.New("there is a template already, want one")
	}

	// The parser reads the variable only for a flag that is not given.
	*f.privateKey = cmp.Or(*f.privateKey, os.Getenv(keyVariable))
	*f.template, err = bulk.ParseKeyTemplate(value)
	return err
}

// checkPrivateKeyOfLoad refuses a -key that was taken for a private key, but is rather a template without its braces.
func checkPrivateKeyOfLoad(e *remote.Endpoint) error {
	if e.Key == "" {
		return nil
	}
	if e.Cert == "" {
		return wrongUsage("-key is %q, want a template with a field in braces, such as 'user/{id}'; "+
			"a private key needs -cert", e.Key)
	}
	if _, err := os.Stat(e.Key); errors.Is(err, os.ErrNotExist) {
		return wrongUsage("-key %q is no template with a field in braces, such as 'user/{id}', "+
			"and no file with the private key of -cert", e.Key)
	}
	return nil
}

func (keyFlag) String() string { return "" }
func (keyFlag) Get() any       { return nil }
