package goclient

import (
	"bytes"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/rpc/client"
)

// shopCommand runs a command, whose words have | between them, and checks its exit code and what it prints.
type shopCommand func(line string, code int, stdout, stderr string)

// newShop stores three orders in a new tenant. Its commands find the answer "no" if they ask at a terminal.
func newShop(t *testing.T, terminal bool) shopCommand {
	tenant := newTenant(t)
	address, _ := serve(t, plain{coordinators[0]}, "", nil)
	err := dial(t, address, client.Options{Tenant: tenant}).PutMany(t.Context(), map[string][]byte{
		"o/1": []byte(`{"name":"Ada","land":"NO","cents":0.10,"items":[{"sku":"fig","n":1},{"sku":"plum","n":2}]}`),
		"o/2": []byte(`{"name":"Nevada or b","land":"NO","cents":200,"items":[{"sku":"fig","n":2}],"tags":[1,10]}`),
		"o/3": []byte(`{"name":"Bo","land":"CH","cents":30,"tags":[5],"votes":{"a=b, c":1}}`),
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(line string, code int, stdout, stderr string) {
		t.Helper()
		var out, errs bytes.Buffer
		stdin := strings.NewReader("no\n")
		words := append(strings.Split(line, "|"), "-addr", address, "-tenant", tenant)
		got := cli.Run(testContext(t), words, cli.Env{
			Stdin: stdin, Stdout: &out, Stderr: &errs,
			IsTerminal: func(s any) bool { return terminal && s == any(stdin) },
		})

		// Of a listed key, only the name is compared.
		printed := ""
		for line := range strings.Lines(out.String()) {
			if key, _, _ := strings.Cut(line, "\t"); strings.HasPrefix(key, "o/") {
				line = key + " "
			}
			printed += line
		}
		if got != code || printed != stdout || !strings.Contains(errs.String(), stderr) {
			t.Errorf("%s: exit %d, %q, %q", line, got, &out, &errs)
		}
	}
}

func TestQueryCommandHasEveryOperator(t *testing.T) {
	t.Parallel()
	run := newShop(t, false)
	for conditions, want := range map[string]string{
		`name[nocase] contains "ADA"`:                   "o/1 o/2 ",
		`name ends_with " or b"`:                        "o/2 ",
		`land not_in ["NO"]`:                            "o/3 ",
		`cents<1 or land="NO" and cents>100`:            "o/1 o/2 ",
		`(cents<1 or land="CH") and cents>1`:            "o/3 ",
		`land="CH" or name="Ada"|land="NO"`:             "o/1 ",
		`items some (sku="fig" and n=2)`:                "o/2 ",
		`items[].sku="fig"|items[].sku="plum"`:          "o/1 ",
		`tags some (>3 and <9)`:                         "o/3 ",
		`tags some (in [1])`:                            "o/2 ",
		`votes["a=b, c"]>=1`:                            "o/3 ",
		`votes=null|cents>0|-order-by|-cents|-limit|10`: "o/2 o/1 ",
	} {
		run("query|o/|-scan|"+conditions, 0, want, "")
	}
}

func TestQueryCommandExplainsASortWithoutAnIndex(t *testing.T) {
	t.Parallel()
	run := newShop(t, false)
	const search = `query|o/|name[nocase] contains "ada"|-order-by|name|-explain|-max-visited|`
	run(search+"50000", 0, "o/1 o/2 ", "index: none\nvisited: 3\n")
	run(search+"2", cli.ExitFailed, "", "QUERY_TOO_COSTLY")
	run("query|o/|-scan|-count|-explain|-json", 0, "3\n", `{"index":"","visited":3}`)
}

func TestQueryCommandPrintsSumsAndExtremes(t *testing.T) {
	t.Parallel()
	run := newShop(t, false)
	run("query|o/|-by|land|-sum|cents|-max|name|-scan", 0,
		"\"CH\"\t1\t30\t\"Bo\"\n\"NO\"\t2\t200.10\t\"Nevada or b\"\n", "")
	run("query|o/|-sum|cents|-min|cents|-scan|-json", 0,
		`{"values":[],"count":3,"sum":{"cents":230.10},"min":{"cents":0.10}}`+"\n", "")
}

func TestPatchCommandChangesTheKeysOfAPrefix(t *testing.T) {
	t.Parallel()
	run := newShop(t, false)
	run(`patch|-prefix|o/|{"where": [["cents", "<", 100]], "set": {"small": true}}|-scan`, 0, "patched 2 keys\n", "")
	run(`patch|-prefix|o/|{"where": {"small": true}, "add": {"n": 1}}|-scan|-order-by|-cents|-limit|1|-returning`,
		0, "o/3 ", "")
	run("query|o/|small=true|n=null|-scan", 0, "o/1 ", "")
}

func TestPatchCommandTakesConditionsAsDeleteDoes(t *testing.T) {
	t.Parallel()
	run := newShop(t, false)
	run(`patch|-prefix|o/|-where|cents<100|{"set": {"a": 1}}|-scan|-returning`, 0, "o/1 o/3 ", "")
	run(`patch|-prefix|o/|-where|cents<100|{"where": {"land": "NO"}, "set": {"a": 2}}|-scan|-returning`, 0, "o/1 ", "")
}

func TestPatchCommandCreatesAndReturnsADocument(t *testing.T) {
	t.Parallel()
	newShop(t, false)(`patch|poll|{"initial": {"n": 1}, "add": {"n": 1}}|-returning`, 0, `{"n": 2}`+"\n", "")
}

func TestDeleteCommandDeletesOnlyWhatMatches(t *testing.T) {
	t.Parallel()
	run := newShop(t, false)
	run(`delete|-prefix|o/|-where|land="NO"|-where|cents>1|-scan`, 0, "deleted 1 key\n", "")
	run("query|o/|-scan", 0, "o/1 o/3 ", "")
}

func TestMistakeInAChangeByConditionsChangesNothing(t *testing.T) {
	t.Parallel()
	run := newShop(t, true)
	for line, reason := range map[string]string{
		`delete|-prefix|o/|-where||-yes`:                               "-where is empty",
		`delete|-prefix|o/|-limit|1|-yes`:                              "-limit needs -where",
		`delete|o/1|-where|cents>1`:                                    "-where needs -prefix",
		`delete|-prefix|o/|-where|cents>1|-limit|0`:                    "at least 1",
		`patch|-prefix|o/|{"set": {"land": 1}}`:                        `needs conditions in "where"`,
		`patch|-prefix|o/|{"wher": [], "set": {"land": 1}}`:            "wher",
		`patch|-prefix|o/|{"where": {"a": null}, "set": {"land": 1}}`:  "object or null",
		`patch|-prefix|o/|o/1|{"where": {"a": 1}, "set": {"land": 1}}`: "either",
		`patch|o/1|{"set": {"land": 1}}|-where|cents>1`:                "-where needs -prefix",
		`patch|-prefix|o/|{"set": {"land": 1}}|-where|`:                "-where is empty",
		`patch|-prefix|o/|{"where": null, "set": {}}|-where|a=1`:       "no valid list",
		`patch|o/1|{"set": {"land": 1}}|-scan`:                         "-scan needs -prefix",
	} {
		run(line, cli.ExitUsage, "", reason)
	}
	run(`patch|-prefix|o/|{"where": [], "set": {"land": 1}}|-scan`, cli.ExitFailed, "", "is empty")
	run(`delete|-prefix|o/|-where|cents>0|-scan`, cli.ExitFailed, "", "not confirmed")
	run(`query|o/|land in ["NO", "CH"]|-scan|-count`, 0, "3\n", "")
}
