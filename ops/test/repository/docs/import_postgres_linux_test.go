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

	// createReaders creates two roles that may read every table. Policies apply only to app.
	createReaders = `
		CREATE ROLE app LOGIN PASSWORD 'app' IN ROLE pg_read_all_data ROLE ` + postgrestest.User + `;
		CREATE ROLE exporter LOGIN PASSWORD 'exporter' BYPASSRLS IN ROLE pg_read_all_data`
)

// importTable follows the section "From Postgres" of import.md with testdata/tickets.sql, and then further steps.
func importTable(t *testing.T, further ...guideStep) {
	need(t, "psql", "--version")
	need(t, cmp.Or(os.Getenv("PAIRDB_TEST_PYTHON"), "python3"), "-c", "import aiohttp, httptools")
	client := must.Value(filepath.Abs("../../../../rpc/clients/python"))(t)
	program := must.Value(filepath.Abs("../../../docs/recipes/python/from_postgres.py"))(t)
	postgres := postgrestest.Start(t)
	address := postgres.Database(t)
	postgres.Administer(t, address, createReaders)
	database := must.Value(url.Parse(address))(t)
	dev := harness.StartDev(t)

	steps := []guideStep{
		{commands: coord.ShellLine("pip", "install", client)},
		{commands: "export COORDINATOR_HTTP_ADDR=" + dev.HTTPAddress()},
		{commands: fmt.Sprintf("export PGHOST=%s PGPORT=%s PGUSER=%s PGPASSWORD='%s' PGDATABASE=%s",
			database.Hostname(), database.Port(), postgrestest.User, postgrestest.Password, database.Path[1:])},
		runSQL(t, "tickets.sql"),
		{commands: coord.ShellLine("cp", program, ".")},
	}
	steps = append(steps, guideSteps(t, sectionOf(t, "From Postgres", "operations/import.md"))...)
	followGuide(t, t.TempDir(), dev.GRPC, append(steps, further...))
}

// runSQL returns the step that runs a file of testdata in Postgres.
func runSQL(t *testing.T, name string) guideStep {
	file := must.Value(filepath.Abs("testdata/" + name))(t)
	psql := coord.ShellLine("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file)
	return guideStep{commands: "PGCLIENTENCODING=UTF8 " + psql}
}

// changeSetting returns the step that gives a setting of the program a value, which is written in Python.
func changeSetting(name, value string) guideStep {
	script := fmt.Sprintf("s|^%s = .*|%s = %s|", name, name, value)
	return guideStep{commands: coord.ShellLine("sed", "-i", script, "from_postgres.py")}
}

// selectRows returns the step that changes the program's setting ROWS.
func selectRows(query string) guideStep {
	return changeSetting("ROWS", `"""`+query+` """`)
}

// countMatches returns a step that expects a number of a tenant's tickets to meet a condition.
func countMatches(tenant, condition, want string) guideStep {
	query := coord.ShellLine("coordinator", "query", "-tenant", tenant, "-scan", "-count", "ticket/", condition)
	return guideStep{commands: query, want: want}
}

// failing returns a step whose command must print something, and exit with 1.
func failing(command, want string) guideStep {
	return guideStep{commands: command + ` || echo "exit $?"`, want: want + "\nexit 1"}
}

func TestRowsOfPostgresArriveUnchanged(t *testing.T) {
	t.Parallel()
	section := sectionOf(t, "From Postgres", "operations/import.md")
	withZone := strings.Trim(regexp.MustCompile("`SELECT .* AT TIME ZONE .*?`").FindString(section), "`")

	importTable(t,
		guideStep{
			commands: "coordinator get -tenant customer-8 ticket/=s9223372036854775807",
			want: `{"id": 9223372036854775807, "due": "2026-05-01T00:00:00+00:00", ` +
				`"body": "C:\\new\\\\table \\N \"a\"\n\\.\r\n\tgrüß 日本 😀 ` + "\uFFFF" + `\\", ` +
				`"tags": ["a\\b", null], "extra": {"n": 9007199254740993}, ` +
				`"price": 12345678901234567890.123456789012345678900, "status": "", ` +
				`"created": "2026-04-30T23:59:59.5", "customer_id": 8}`,
		},
		countMatches("customer-8", `status=null`, "2"),
		countMatches("customer-8", `price>12345678901234567890.1234567890123456788`, "1"),
		countMatches("customer-7", `due="2026-05-01T05:00:00.123456-04:00"`, "1"),
		countMatches("customer-7", `due<"2026-05-01T12:00:00+02:00"`, "1"),
		guideStep{commands: "coordinator get -tenant customer-8 last-ticket", want: "9223372036854775807"},

		selectRows(withZone),
		guideStep{commands: copyTable, want: "warning: ROWS has the column 'created' again…"},
		countMatches("customer-8", `created="2026-05-01T01:59:59.5+02:00"`, "1"))
}

func TestCountersOfPostgresReachTenantsWithAnyName(t *testing.T) {
	t.Parallel()
	steps := guideSteps(t, sectionOf(t, "From Postgres", "operations/import.md"))
	const odd = `customer- a  'b' $(c)\ `
	const replace = `DROP TABLE tickets; CREATE TABLE tickets AS SELECT * FROM (VALUES
		(' a  ''b'' $(c)\ ', 41), ('7 1', 42), (E'x\n43:7', 44), ('7:', 45)) r(customer_id, id)`
	importTable(t,
		guideStep{commands: coord.ShellLine("psql", "-Xq", "-c", replace)},
		guideStep{commands: coord.Command("tenant create", odd), want: "created…"},
		guideStep{commands: "coordinator tenant create 'customer-7 1'", want: "created…"},
		steps[len(steps)-1],
		guideStep{commands: coord.ShellLine("coordinator", "get", "-tenant", odd, "last-ticket"), want: "41"},
		guideStep{commands: "coordinator get -tenant 'customer-7 1' last-ticket", want: "42"},
		guideStep{commands: "coordinator get -tenant customer-7 last-ticket", want: "2198"})
}

func TestComparisonWithPostgresFindsEachDifference(t *testing.T) {
	t.Parallel()
	importTable(t,
		guideStep{commands: `psql -Xq -c "UPDATE tickets SET price = 0.1 WHERE id = -1" ` +
			`-c "UPDATE tickets SET customer_id = 9 WHERE customer_id = 7"`},
		failing(compareTable, "…customer-7: 0 rows, 1200 keys, DIFFERENT\n"+
			"customer-8: 3 rows, 3 keys, DIFFERENT\n"+
			"customer-9: 1200 rows, 0 keys, DIFFERENT"),

		guideStep{commands: "coordinator delete -tenant customer-7 -prefix ticket/ -yes", want: "…"},
		guideStep{commands: copyTable, want: "…"},
		guideStep{commands: compareTable, want: "…customer-7: 0 rows, 0 keys, equal\n…equal\n…equal"},

		selectRows("SELECT * FROM tickets UNION ALL SELECT * FROM tickets WHERE id = -1"),
		failing(compareTable, "…customer-8: 4 rows, 3 keys, DIFFERENT…"),
		selectRows("SELECT * FROM missing"),
		failing(copyTable, "…psql has failed"))
}

func TestImportFailsWhereAPolicyHidesRows(t *testing.T) {
	t.Parallel()
	const asApp = "PGUSER=app PGPASSWORD=app "
	const asExporter = "PGUSER=exporter PGPASSWORD=exporter "
	const refusal = "…row-level security…psql has failed"
	steps := []guideStep{runSQL(t, "policies.sql")}
	for _, table := range []string{"visible", "parted", "tickets"} {
		steps = append(steps,
			selectRows("SELECT * FROM "+table),
			failing(asApp+copyTable, refusal),
			failing(asApp+compareTable, refusal))
	}
	steps = append(steps,
		guideStep{commands: asExporter + compareTable, want: "…customer-8: 3 rows, 3 keys, equal"},
		selectRows("SELECT * FROM visible"),
		failing(asExporter+compareTable, refusal))
	importTable(t, steps...)
}

func TestImportOfNoRowsFails(t *testing.T) {
	t.Parallel()
	importTable(t,
		changeSetting("TENANT_PREFIX", `"unused-"`),
		selectRows("SELECT * FROM tickets WHERE false"),
		failing(copyTable, "ROWS has no rows, want at least one"),
		failing(compareTable, "ROWS has no rows, want at least one"))
}

func TestImportConvertsMoneyAndPaddedText(t *testing.T) {
	t.Parallel()
	steps := []guideStep{
		runSQL(t, "types.sql"),
		selectRows("SELECT * FROM all_things"),
		{commands: copyTable, want: "…"},
	}
	for _, condition := range []string{
		`price=1234.5`, `prices[]>50`, `fee>50`, `fees[]>50`, `bills[]>50`, `code="ab"`, `codes[]="ab"`,
	} {
		steps = append(steps, countMatches("customer-1", condition, "1"))
	}
	importTable(t, steps...)
}

func TestImportNamesExactlyTheColumnsThatAnswerDifferently(t *testing.T) {
	t.Parallel()
	var warnings []string
	for _, finding := range []string{
		"'priority' has the type enum",
		"'grades' has the type enum",
		"'wait' has the type interval",
		"'created' has the type timestamp",
		"'email' has the type citext",
		"'token' has the type uuid",
		"'digest' has the type bytea",
		"'host' has the type inet",
		"'ledgers' has the type money",
		"'ledgers' has nested arrays",
		"'score' has NaN or Infinity",
		"'weights' has NaN or Infinity",
		"'expires' has times beyond the years 1 to 9999",
		"'grid' has nested arrays",
	} {
		warnings = append(warnings, "warning: the column "+finding+", so queries can answer differently")
	}
	want := strings.Join(warnings, "\n")

	importTable(t,
		runSQL(t, "types.sql"),
		changeSetting("TENANT_PREFIX", `"owner-"`),
		selectRows("SELECT * FROM things"),
		guideStep{commands: copyTable, want: want},
		selectRows("SELECT * FROM all_things"),
		guideStep{commands: compareTable, want: want + "\nowner-1: 2 rows, 2 keys, equal"})
}

func TestImportIgnoresTheServersOutputFormats(t *testing.T) {
	t.Parallel()
	importTable(t,
		runSQL(t, "types.sql"),
		selectRows("SELECT customer_id, id, day, wait, ratio, digest FROM things"),
		guideStep{commands: copyTable, want: "…"},
		guideStep{
			commands: "coordinator get -tenant customer-1 ticket/=a1",
			want: `{"id": 1, "day": "2026-05-01", "wait": "10 days", "ratio": 0.30000000000000004, ` +
				`"digest": "\\x00ff", "customer_id": 1}`,
		})
}

func TestImportWithTheAdvisedConversionsAnswersLikePostgres(t *testing.T) {
	t.Parallel()
	section := sectionOf(t, "From Postgres", "operations/import.md")
	_, advice, _ := strings.Cut(section, "| what to do |")
	columns := []string{"customer_id, id, day, token"}
	for _, match := range regexp.MustCompile("`([^`\n]+ AS \\w+)`").FindAllStringSubmatch(advice, -1) {
		columns = append(columns, match[1])
	}

	steps := []guideStep{
		runSQL(t, "types.sql"),
		selectRows("SELECT " + strings.Join(columns, ", ") + " FROM things"),
		{commands: copyTable, want: "…"},
	}
	for _, condition := range []string{
		`day<="2026-05-01"`, `priority>2`, `wait>777600`, `email="ada@example.com"`,
		`token="a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"`, `digest="00ff"`, `score=null`, `grid[]=3`,
	} {
		steps = append(steps, countMatches("customer-1", condition, "1"))
	}
	importTable(t, steps...)
}

func TestImportWarnsOfAColumnThatAnotherOneHides(t *testing.T) {
	t.Parallel()
	importTable(t,
		selectRows("SELECT 1 AS customer_id, 2 AS id, 'open' AS status, 'active' AS status"),
		guideStep{
			commands: copyTable, want: "warning: ROWS has the column 'status' again, so only the later one is copied",
		})
}

func TestImportTakesColumnNamesLiterally(t *testing.T) {
	t.Parallel()
	importTable(t,
		selectRows(`SELECT 1 AS "customerId", 2 AS "Order", 3::money AS "a ""b", 4 AS r`),
		changeSetting("TENANT_PREFIX", `"owner-"`),
		changeSetting("CUSTOMER_COLUMN", `"customerId"`),
		changeSetting("KEY_COLUMNS", `["Order"]`),
		guideStep{commands: copyTable},
		guideStep{commands: compareTable, want: "owner-1: 1 rows, 1 keys, equal"},
		guideStep{
			commands: "coordinator get -tenant owner-1 ticket/=a2",
			want:     `{"r": 4, "a \"b": 3.00, "Order": 2, "customerId": 1}`,
		})
}

func TestImportNamesAnUnusableCustomerOrKeyWithoutItsRow(t *testing.T) {
	t.Parallel()
	importTable(t,
		selectRows("SELECT NULL AS customer_id, 1 AS id, 'secret' AS body"),
		failing(copyTable, "a row has NULL in the column 'customer_id', want an integer or text"),
		selectRows("SELECT customer_id, NULL AS id, repeat('secret', 100) AS body FROM tickets"),
		failing(copyTable, "a row has NULL in the column 'id', want an integer or text"),
		failing(compareTable, "a row has NULL in the column 'id', want an integer or text"),
		selectRows("SELECT 1 AS customer_id, 1.5 AS id"),
		failing(copyTable, "a row has a float in the column 'id', want an integer or text"),
		selectRows("SELECT 1 AS customer_id"),
		failing(copyTable, "ROWS has no column 'id', want one of ['customer_id']"))
}

func TestImportSetsNoCounterFromRowsThatAPolicyFilters(t *testing.T) {
	t.Parallel()
	steps := guideSteps(t, sectionOf(t, "From Postgres", "operations/import.md"))
	setCounters := steps[len(steps)-1].commands

	importTable(t,
		runSQL(t, "policies.sql"),
		guideStep{commands: "export PGUSER=app PGPASSWORD=app"},
		guideStep{commands: "{ " + setCounters + "; } || true", want: `ERROR: …row-level security…"tickets"`})
}
