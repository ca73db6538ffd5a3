//go:build ci || soak

package docs

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const (
	copyTable    = "python3 from_postgres.py copy"
	compareTable = "python3 from_postgres.py compare"
)

// importTable follows the section "From Postgres" of import.md with testdata/tickets.sql, and then further steps.
func importTable(t *testing.T, further ...guideStep) {
	need(t, "psql", "--version")
	need(t, cmp.Or(os.Getenv("PAIRDB_TEST_PYTHON"), "python3"), "-c", "import aiohttp, httptools")
	client := must.Value(filepath.Abs("../../../../rpc/clients/python"))(t)
	table := must.Value(filepath.Abs("testdata/tickets.sql"))(t)
	database := must.Value(url.Parse(postgrestest.Start(t).Database(t)))(t)
	dev := harness.StartDev(t)

	steps := []guideStep{
		{commands: coord.ShellLine("pip", "install", client)},
		{commands: "export COORDINATOR_HTTP_ADDR=" + dev.HTTPAddress()},
		{commands: fmt.Sprintf("export PGHOST=%s PGPORT=%s PGUSER=%s PGPASSWORD='%s' PGDATABASE=%s",
			database.Hostname(), database.Port(), postgrestest.User, postgrestest.Password, database.Path[1:])},
		{commands: "PGCLIENTENCODING=UTF8 " + coord.ShellLine("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", table)},
	}
	steps = append(steps, guideSteps(t, sectionOf(t, "From Postgres", "operations/import.md"))...)
	followGuide(t, t.TempDir(), dev.GRPC, append(steps, further...))
}

// selectRows returns the step that changes the program's setting ROWS.
func selectRows(query string) guideStep {
	return guideStep{commands: fmt.Sprintf(`sed -i "s|^ROWS = .*|ROWS = \"%s\"|" from_postgres.py`, query)}
}

// failing returns a step whose command must print something, and exit with 1.
func failing(command, want string) guideStep {
	return guideStep{commands: command + ` || echo "exit $?"`, want: want + "\nexit 1"}
}

func TestRowsOfPostgresArriveUnchanged(t *testing.T) {
	t.Parallel()
	section := sectionOf(t, "From Postgres", "operations/import.md")
	withZone := strings.Trim(regexp.MustCompile("`SELECT .* AT TIME ZONE .*?`").FindString(section), "`")
	count := func(tenant, condition, want string) guideStep {
		query := coord.ShellLine("coordinator", "query", "-tenant", tenant, "-scan", "-count", "ticket/", condition)
		return guideStep{commands: query, want: want}
	}

	importTable(t,
		guideStep{
			commands: "coordinator get -tenant customer-8 ticket/=s9223372036854775807",
			want: `{"id": 9223372036854775807, "due": "2026-05-01T00:00:00+00:00", ` +
				`"body": "C:\\new\\\\table \\N \"a\"\n\\.\r\n\tgrüß 日本 😀 ` + "\uFFFF" + `\\", ` +
				`"tags": ["a\\b", null], "extra": {"n": 9007199254740993}, ` +
				`"price": 12345678901234567890.123456789012345678900, "status": "", ` +
				`"created": "2026-04-30T23:59:59.5", "customer_id": 8}`,
		},
		count("customer-8", `status=null`, "2"),
		count("customer-8", `price>12345678901234567890.1234567890123456788`, "1"),
		count("customer-7", `due="2026-05-01T05:00:00.123456-04:00"`, "1"),
		count("customer-7", `due<"2026-05-01T12:00:00+02:00"`, "1"),
		guideStep{commands: "coordinator get -tenant customer-8 last-ticket", want: "9223372036854775807"},

		selectRows(withZone),
		guideStep{commands: copyTable},
		count("customer-8", `created="2026-05-01T01:59:59.5+02:00"`, "1"))
}

func TestComparisonWithPostgresFindsEachDifference(t *testing.T) {
	t.Parallel()
	importTable(t,
		guideStep{commands: `psql -Xq -c "UPDATE tickets SET price = 0.1 WHERE id = -1" ` +
			`-c "UPDATE tickets SET customer_id = 9 WHERE customer_id = 7"`},
		failing(compareTable, "customer-7: 0 rows, 1200 keys, DIFFERENT\n"+
			"customer-8: 3 rows, 3 keys, DIFFERENT\n"+
			"customer-9: 1200 rows, 0 keys, DIFFERENT"),

		guideStep{commands: "coordinator delete -tenant customer-7 -prefix ticket/ -yes", want: "…"},
		guideStep{commands: copyTable},
		guideStep{commands: compareTable, want: "customer-7: 0 rows, 0 keys, equal\n…equal\n…equal"},

		selectRows("SELECT * FROM tickets UNION ALL SELECT * FROM tickets WHERE id = -1"),
		failing(compareTable, "…customer-8: 4 rows, 3 keys, DIFFERENT…"),
		selectRows("SELECT NULL AS customer_id, 1 AS id"),
		failing(copyTable, "a row has no customer: …"),
		selectRows("SELECT * FROM missing"),
		failing(copyTable, "…psql has failed"))
}
