package cli

import (
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/editors"
)

// loadFile loads a file into an empty store, and returns what that holds afterwards.
func loadFile(t *testing.T, path string, flags ...string) (outcome, map[string]string) {
	t.Helper()
	s := newStore()
	o := run(t, s.server().start(t), "", append([]string{"load", "-concurrency", "1", path}, flags...)...)
	values := map[string]string{}
	for key, value := range s.all() {
		values[key] = string(value)
	}
	return o, values
}

func TestLoadGivesTheSameValuesForEveryFormOfAFile(t *testing.T) {
	const ada, bob = `{"id":"007","name":"Ada; \"A, B\"\tß","n":9007199254740993}`, `{"id":"8","n":-1.50}`
	const cell = "\"Ada; \"\"A, B\"\"\tß\""
	documents := []string{"-key", "user/{id}"}
	table := append(documents, "-number", "n")
	rows := func(separator string) string {
		return strings.ReplaceAll("id|name|n\n007|"+cell+"|9007199254740993\n8||-1.50\n", "|", separator)
	}
	joined := func(mark string) string { return strings.Replace(rows(","), "\n8", "\n"+mark+"id,name,n\n8", 1) }
	for _, c := range []struct {
		name, text string
		flags      []string
	}{
		{"dump", fmt.Sprintf("{\"key\": \"user/007\", \"value\": %q}\n", ada) +
			`{"key": "user/8", "value": {"id": "8", "n": -1.50}}` + "\n", nil},
		{"lines.json", ada + "\n" + bob + "\n", documents},
		{"array.json", "\n[\n  " + ada + ",\n  {\n    \"id\": \"8\",\n    \"n\": -1.50\n  }\n]\n", documents},
		{"pretty.json", "{\n" + ada[1:] + "\n{\n" + bob[1:] + "\n", documents},
		{"commas.CSV", rows(","), table},
		{"spaces.csv", rows(", "), table},
		{"semicolons.csv", "sep=;\n" + rows(";"), table},
		{"CR.csv", strings.ReplaceAll(rows(","), "\n", "\r"), table},
		{"CR.json", ada + "\r" + bob + strings.Repeat("\r", 1<<16), documents},
		{"tabs.tsv", rows("\t"), table},
		{"titled.txt", "The \"best\" users,,\n,,\n\n" + rows(",") + ",,\n \n", append(table, "-format", "csv")},
		{"joined.csv", joined(""), table},
		{"joined with marks.csv", joined("\uFEFF"), table},
		{"joined with marks.json", ada + "\n\uFEFF" + bob + "\n", documents},
	} {
		editors.Each(t, c.name, c.text, func(t *testing.T, path string) {
			o, got := loadFile(t, path, c.flags...)
			if want := map[string]string{"user/007": ada, "user/8": bob}; o.code != 0 || !maps.Equal(got, want) {
				t.Errorf("stored %q, want %q\n%s", got, want, o.stderr)
			}
		})
	}
}

func TestLoadUnwrapsTheValuesOfMongoDB(t *testing.T) {
	const exported = `{"_id": {"$oid": "65a1"}, "at": [{"$date": "2026-05-01T12:00:00.5Z"},
		{"$date": {"$numberLong": "1777636800500"}}, {"$date": -1000}, {"$date": "2026-05-01T14:00:00.500+0200"}],
		"n": {"a": {"$numberInt": "1"}, "b": {"$numberLong": "9007199254740993"}, "c": {"$numberDecimal": "0.10"},
		"d": {"$numberDouble": "1.0E+30"}, "e": {"$numberDouble": "NaN"}},
		"ref": {"$ref": "x", "$id": {"$oid": "65a2"}}, "two": {"$oid": "a", "b": 1}, "text": "{\"$oid\": \"a\"}"}`
	const want = `{"_id":"65a1","at":["2026-05-01T12:00:00.5Z","2026-05-01T12:00:00.5Z","1969-12-31T23:59:59Z",` +
		`"2026-05-01T14:00:00.5+02:00"],` +
		`"n":{"a":1,"b":9007199254740993,"c":0.10,"d":1.0E+30,"e":"NaN"},` +
		`"ref":{"$ref":"x","$id":"65a2"},"two":{"$oid":"a","b":1},"text":"{\"$oid\": \"a\"}"}`
	o, got := loadFile(t, editors.File(t, "users.json", exported), "-key", "{{{_id}}}/{n.b}")
	if got["{65a1}/9007199254740993"] != want {
		t.Errorf("stored %q\n%s", got, o.stderr)
	}
}

func TestLoadMakesTextOfTheUUIDsOfMongoDB(t *testing.T) {
	const id = "c8edabc3-f738-4ca3-b68d-ab92a91478a3"
	const bytes = `{"$binary":{"base64":"yO2rw/c4TKO2jauSqRR4ow==","subType":"0%d"}}`
	exported := fmt.Sprintf(`{"_id":`+bytes+`,"a":{"$uuid":%q},"old":`+bytes+`}`, 4, strings.ToUpper(id), 3)
	o, got := loadFile(t, editors.File(t, "users.json", exported), "-key", "user/{_id}")
	if want := fmt.Sprintf(`{"_id":%q,"a":%[1]q,"old":`+bytes+`}`, id, 3); got["user/"+id] != want {
		t.Errorf("stored %q\n%s", got, o.stderr)
	}
}

func TestLoadEscapesEachFieldOfAKey(t *testing.T) {
	path := editors.File(t, "f.json", `{"a":"Up/Down","b":"@x{y}~","n":7.0,"f":1.50}`)
	for template, want := range map[string]string{
		"album/{a}/{b}": "album/Up~2FDown/~40x~7By~7D~7E",
		"{{{a}}}:{n}":   "{Up~2FDown}:7",
		"{a}/":          "Up~2FDown/",
		"{a}":           "Up/Down",
		"v/{f}":         "v/1.50",
	} {
		if o, got := loadFile(t, path, "-key", template); got[want] == "" {
			t.Errorf("%s: stored %q, want %s\n%s", template, got, want, o.stderr)
		}
	}
}

func TestLoadKeepsTheFirstOfTwoDocumentsWithOneKey(t *testing.T) {
	for name, text := range map[string]string{
		"f.csv":      "id,a\n1,x\n2,y\n1,z\n",
		"lines.json": "\n" + `{"id":"1","a":"x"}` + "\n" + `{"id":2}` + "\n" + `{"id":1}`,
		"array.json": "[\n" + `{"id":"1","a":"x"},` + "\n" + `{"id":2},` + "\n" + `{"id":"1"}]`,
	} {
		o, got := loadFile(t, editors.File(t, name, text), "-key", "u/{id}")
		named := strings.Contains(o.stderr, `line 4: line 2 has the key "u/1" already`)
		if o.code != ExitFailed || !named || len(got) != 2 || got["u/1"] != `{"id":"1","a":"x"}` {
			t.Errorf("%s: exit %d, stored %q\n%s", name, o.code, got, o.stderr)
		}
	}
}

func TestLoadGivesColumnsTheirTypes(t *testing.T) {
	const table = ";on;n;meta\n" + `0;TRUE;-1.234,50;"{""id"": 7, ""tags"": [""a""]}"` + "\n" +
		`1; f;1 000;"{""id"": 6}"` + "\n" + `2;NULL;0,5;"{""id"": 8}"` + "\n" + `3;0;"";"{""id"": 9}"` + "\n"
	want := map[string]string{
		"0/7": `{"column1":"0","on":true,"n":-1234.50,"meta":{"id":7,"tags":["a"]}}`,
		"1/6": `{"column1":"1","on":false,"n":1000,"meta":{"id":6}}`,
		"2/8": `{"column1":"2","n":0.5,"meta":{"id":8}}`,
		"3/9": `{"column1":"3","on":false,"meta":{"id":9}}`,
	}
	flags := strings.Fields("-key {column1}/{meta.id} -boolean on -number n -decimal-comma -json-cell meta")
	if o, got := loadFile(t, editors.File(t, "f.csv", table), flags...); o.code != 0 || !maps.Equal(got, want) {
		t.Errorf("stored %q, want %q\n%s", got, want, o.stderr)
	}
}

func TestLoadNamesWhatIsWrongWithAFile(t *testing.T) {
	const key = "-key {id}"
	for _, c := range []struct {
		name, text, flags, want string
		loaded                  int
	}{
		{"f", `[{"id": 1}]`, "", "is a JSON array; to load its documents, add a flag such as -key", 0},
		{"f", "id,name\n1,a\n", "", "rows of CSV, add flags such as -format csv -key", 0},
		{"f", `{"_id": {"$oid": "a"}}`, "", "JSON Lines of documents, as from mongoexport, need a flag", 0},
		{"f", "{\n\"id\": 1}", "", "spans lines", 0},
		{"f", `{"key": "k", "value": 1}`, "", `line 1: "value" is 1, want text in quotes, an object`, 0},
		{"f", `{"key": 1, "value": ""}`, "", `line 1: not a JSON record: "key" must be text`, 0},

		{"f", "{}", "-key id", "want a template with a field in braces", 0},
		{"f", "{}", "-cert own.pem -key id", `"id" is no template with a field in braces`, 0},
		{"f", "{}", "-key {id", "a brace encloses no field", 0},
		{"f", "{}", "-key {{id}}", "names no field", 0},
		{"f", "{}", "-key {a} -key {b}", "a template already", 0},
		{"f", "{}", key + " -number n", "-number is only for CSV", 0},
		{"f", "{}", key + " -format xml", "want json or csv", 0},

		{"f", "id\n1\n", key, "add -format csv", 0},
		{"f", "{\"id\":1}\n{\"id\":\n{\"id\":3}", key, "line 2: invalid JSON", 2},
		{"f", "\n[{\"id\":1},\n{\n},\n{\"id\":3}]", key, `line 3: the field "id" of -key is missing`, 2},
		{"f", "[{\"id\":1},\n{\"id\":2,\n\"a\" 1}]", key, "line 3: invalid JSON, so the rest", 1},
		{"f", `[{"id":1},{"id":2}`, key, "unexpected EOF", 2},
		{"f", `[{"id":1,"id":2},{"id":3}]`, key, `duplicate object member name "id"`, 1},
		{"f", `[{"id":null},[{"id":1}]]`, key, "is null, want text or a number", 0},
		{"f", `{"id":""}`, key, "is empty", 0},
		{"f", `{"users":[{"id":1}],"n":1}`, key, `is missing; the document has ["n" "users"]`, 0},
		{"f", "{\x00}\x00", key, "UTF-16 without a byte order mark", 0},
		{"f.xlsx", "PK\x03\x04\x14\x00\n", key, "a workbook or a ZIP archive", 0},
		{"f", `{"id":1,"n":{"$numberInt":"x"}}`, key, `$numberInt is "x", want a number`, 0},

		{"f.csv", "ID,name\n1,a\n", key, `no header has the columns ["id"]`, 0},
		{"f.csv", "1,a\nid,name\n2,b\n", key, "line 2: the header has rows above it", 0},
		{"f.csv", "id,a,a\n1,2,3\n", key, `the column "a" twice`, 0},
		{"f.csv", "\x00i\x00d\x00\n", key, "UTF-16 without a byte order mark", 0},
		{"f.csv", "id,a\n ,1\n", key, "is empty", 0},
		{"f.csv", "id,a\n1,2\na,id\n3,4\n", key, "line 3: another header has the columns in another order", 1},
		{"f.csv", "id,a\n1.23457E+15,1\n1E5,1.5E+15\n", key, "line 2: the column \"id\" of -key has 1.23457E+15", 1},
		{"f.csv", "id;a\n1,23457E+15;1\n", key, "a spreadsheet has rounded", 0},
		{"f.csv", "t\rid,a\r1,\"2\r\n\r\"\r3\r", key, "line 6: the row has 1 cell", 1},
		{"f.csv", "id,a\r\r\n1,2\r\r\n3\r\r\n", key, "line 3: the row has 1 cell", 1},
		{"f.csv", "id,a\n1,2\n", key + " -number b", `no column "b" for -number`, 0},
		{"f.csv", "title\nid,a\n1,2,3\n4\n5,6\n", key, "line 3: the row has 3 cells, want 2", 1},
		{"f.csv", "id,a\n1,5\" nail\n2,b\n", key, `line 2: the column "a": bare "`, 1},
		{"f.csv", "id,a\n1,\"x\" y\n2,b\"\n3,c\n", key, "line 2: extraneous or missing", 0},
		{"f.csv", "id,n\nsum,1\nb,2\nTotal,3\n,\n", key, "line 4: the last row looks like one of totals", 2},
		{"f.csv", "id;n\n1;1,5\n", key + " -number n", `line 2: the column "n": "1,5" is no number`, 0},
		{"f.csv", "id;n\n1;1.234\n", key + " -number n", "1.234 can be a fraction or thousands", 0},
		{"f.csv", "id;n\n1;1,5\n", key + " -number n", "add -decimal-comma", 0},
		{"f.csv", "id;n\n1;1.5\n2;1.23,4\n", key + " -number n -decimal-comma", "want no decimal point", 0},
		{"f.csv", "id\n1\n", key + " -decimal-comma", "-decimal-comma needs -number", 0},
		{"f.csv", "id,a\n1,2\n2,1\n", key + " -boolean a", `line 2: the column "a": "2" is no boolean`, 1},
		{"f.csv", "id,a\n1,{x}\n", key + " -json-cell a", `line 2: the column "a": "{x}" is invalid JSON`, 0},
		{"f.csv", "id,a\n1,1\n", key + " -json-cell b", `no column "b" for -json-cell`, 0},
		{"f.csv", "id,a\n1,1\n", key + " -number a -boolean a", "both -number and -boolean", 0},
		{"f", "{}", key + " -boolean a", "-boolean is only for CSV", 0},
		{"f", `{"id":{"$uuid":"x"}}`, key, `$uuid is "x", want a UUID`, 0},
		{"f", `{"id":{"$binary":{"base64":"AA==","subType":"04"}}}`, key, "want the 16 bytes", 0},
		{"f", "{\"key\":\"a\"}\r{\"key\":\"b\"}", "", "CR alone", 0},

		{"f.tsv", "1\ta\n", key, "only with HEADER", 0},
		{"f.tsv", "id\ta\n1\tx\\ny\n2\tz\n", key, "line 2: the column \"a\": the backslash in `x\\ny`", 1},
		{"f.tsv", "id\ta\n1\t\"x\"\n2\tz\n", key, `line 2: the column "a": the quotes around "x"`, 1},
		{"f.tsv", "\"id\"\ta\n1\t\"x\n2\ty\n3\tz\"\n4\tw\n", key, "line 2: quotes join the lines up to 4", 1},
	} {
		o, got := loadFile(t, editors.File(t, c.name, c.text), strings.Fields(c.flags)...)
		if o.code == 0 || !strings.Contains(o.stderr, c.want) || len(got) != c.loaded {
			t.Errorf("%q with %q: exit %d and %d keys, want %d and %q in:\n%s",
				c.text, c.flags, o.code, len(got), c.loaded, c.want, o.stderr)
		}
	}
}

func TestLoadStillTakesThePrivateKeyOfItsCertificate(t *testing.T) {
	t.Chdir(filepath.Dir(editors.File(t, "own.pem", "")))
	for variable, flags := range map[string]string{
		"other.pem": "-key own.pem",
		"x.pem":     "-key own.pem -key {id}",
		"y.pem":     "-key {id} -key own.pem",
		"own.pem":   "-key {id}",
	} {
		t.Setenv(keyVariable, variable)
		words := strings.Fields("load -cert missing.pem - " + flags)
		in := newInvocation(words, Env{Stdout: io.Discard, Stderr: io.Discard})
		err := in.root().Run(t.Context(), append([]string{"coordinator"}, words...))
		if got := in.conn.endpoint.Key; got != "own.pem" || !strings.Contains(fmt.Sprint(err), "open missing.pem") {
			t.Errorf("%s: the private key is %q: %v", flags, got, err)
		}
	}
}
