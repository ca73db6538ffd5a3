package bulk

import (
	"encoding/csv"
	"encoding/json/v2"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// readTable returns the documents of a table with the column id, and all that load would say about it.
func readTable(t *testing.T, file string) (documents, messages []string) {
	t.Helper()
	opts := LoadOptions{Key: must.Value(ParseKeyTemplate("{id}"))(t), CSV: true}
	opts.warn = func(line int, text string) { messages = append(messages, fmt.Sprintf("line %d: %s", line, text)) }
	err := readRecords(strings.NewReader(file), opts, func(line int, e Entry, fault error) error {
		if fault != nil {
			opts.warn(line, fault.Error())
		} else {
			documents = append(documents, string(e.Value))
		}
		return nil
	})
	if err != nil {
		messages = append(messages, err.Error())
	}
	return documents, messages
}

func TestTablesAreReadAsTheirWritersMeanThem(t *testing.T) {
	// In file, | is a tab and ¶ a line break. In want, each row has the JSON of its field a, or - if that is missing.
	for _, c := range []struct{ name, file, want, message string }{
		{"quoted line breaks", "id,a\r¶1,\"x\r¶y\"\r¶2,\"x¶y\rz\"\r¶", `"x\r\ny" "x\ny\rz"`, ""},
		{"stray quotes in CSV", `id,a¶1,"x¶2,5"¶`, `"x\n2,5"`, "line 2: quotes join lines that look like rows"},
		{"empty text", `id,a¶1,""¶2,¶`, `"" -`, ""},
		{"backslashes in CSV", `id,a¶1,x\ny¶2,"z\"¶3,a\\b¶`, `"x\\ny" "z\\" "a\\\\b"`, ""},
		{"NULL in CSV", `id,a¶1,NULL¶`, `"NULL"`, "line 2: NULL is taken for text"},
		{"NULL among quoted text", `"id","a"¶1,NULL¶2,"NULL"¶`, `- "NULL"`, ""},
		{"null mark in CSV", `id,a¶1,\N¶`, `-`, `line 2: \N is taken for a missing field`},
		{"null mark beside empty cells", `id,a¶1,\N¶2,¶`, `"\\N" -`, `line 2: \N is taken for text`},

		{"COPY as text", `id|a¶1|\N¶2|¶3|x\ty\r\n\\¶4|"q"¶5|NULL¶\.¶`, `- "" "x\ty\r\n\\" "\"q\"" "NULL"`, ""},
		{"COPY without null", `id|a¶1|C:\\new\n¶`, `"C:\\new\n"`, ""},
		{"COPY as csv with tabs", `id|a¶1|""¶2|¶3|"x¶y"¶4|x\ny¶`, `"" - "x\ny" "x\\ny"`, ""},
		{"mysql --batch", "id|a¶1|NULL¶2|x\r\\ny\\0¶3|¶", `- "x\r\ny\u0000" ""`, "line 2: NULL is taken for a missing"},
		{"INTO OUTFILE", `id|a¶1|x\|y\¶z¶2|"q" r¶`, `"x\ty\nz" "\"q\" r"`, ""},
		{"INTO OUTFILE with commas", `id,a¶1,x\,y¶2,¶3,\N¶`, `"x,y" "" -`, ""},
		{"ENCLOSED BY", `"id","a"¶1,"5\" x"¶2,\N¶3,"\\\¶"¶`, `"5\" x" - "\\\n"`, ""},
		{"ENCLOSED BY, or not", `"id","a"¶1,"x\\y"¶`, `"x\\\\y"`, "line 2: backslashes are taken for text"},

		{"spreadsheet", `id|a¶1|"5"" x"¶2|"y"¶3|¶`, `"5\" x" "y" -`, ""},
		{"Excel's commas", "id|a\r¶1|\"x, y\"\r¶", `"x, y"`, ""},
		{"Excel's commas, or not", `id|a¶1|"x, y"¶`, `"x, y"`, "line 2: the quotes around a cell are dropped"},
		{"paths", `id|a¶1|C:\new\table¶`, `"C:\\new\\table"`, ""},
		{"other backslashes", `id|a¶1|\\host\share¶2|x\ny¶3|\N¶`, `"\\\\host\\share" "x\\ny" -`, ""},
		{"inch marks", `id|a¶1|5" x¶2|"y"¶`, `"5\" x" "\"y\""`, ""},
		{"open quote", `id|a¶1|"x¶2|y¶`, `"\"x" "y"`, ""},
		{"stray quotes", `id|a¶1|"x¶2|y¶3|5"¶`, `"\"x" "y" "5\""`, "line 2: the quote is taken for text"},
	} {
		documents, messages := readTable(t, strings.NewReplacer("|", "\t", "¶", "\n").Replace(c.file))
		var values []string
		for _, document := range documents {
			value := "-"
			if field := fieldOf([]byte(document), "a"); field != nil {
				value = string(field)
			}
			values = append(values, value)
		}
		said := strings.Join(messages, "\n")
		saysRight := strings.HasPrefix(said, c.message) && (said == "") == (c.message == "")
		if got := strings.Join(values, " "); got != c.want || !saysRight {
			t.Errorf("%s: got %s and %q, want %s and %q", c.name, got, said, c.want, c.message)
		}
	}
}

// tableWriter spells the cells of a table as some program does.
type tableWriter struct {
	separator, null string
	spell           func(text string) string
}

func tableWriters() map[string]tableWriter {
	quoting := func(separator rune) func(string) string {
		return func(text string) string {
			var line strings.Builder
			w := csv.NewWriter(&line)
			w.Comma = separator
			_ = w.WriteAll([][]string{{text}})
			return strings.TrimSuffix(line.String(), "\n")
		}
	}
	escaping := func(pairs ...string) func(string) string {
		return strings.NewReplacer(append(pairs, `\`, `\\`)...).Replace
	}
	enclosed := escaping(`"`, `\"`, "\n", "\\\n")
	return map[string]tableWriter{
		"commas":        {",", "", quoting(',')},
		"tabs":          {"\t", "", quoting('\t')},
		"COPY":          {"\t", nullMark, escaping("\t", `\t`, "\n", `\n`, "\r", `\r`)},
		"mysql --batch": {"\t", nullWord, escaping("\t", `\t`, "\n", `\n`)},
		"INTO OUTFILE":  {"\t", nullMark, escaping("\t", "\\\t", "\n", "\\\n")},
		"ENCLOSED BY":   {",", nullMark, func(text string) string { return `"` + enclosed(text) + `"` }},
	}
}

// randomTable returns a file with awkward text, and its rows.
func (w tableWriter) randomTable(random *rand.Rand, rows int) (file string, want []map[string]string) {
	pieces := []string{"a", "n", "ß", " ", `"`, `\`, ",", "\t", "\n", "\r\n"}
	var text strings.Builder
	text.WriteString(strings.Join([]string{w.spell("id"), w.spell("a"), w.spell("b")}, w.separator) + "\n")
	for id := range rows {
		row := map[string]string{"id": fmt.Sprint(id)}
		text.WriteString(row["id"])
		for _, field := range []string{"a", "b"} {
			for range random.IntN(6) {
				row[field] += pieces[random.IntN(len(pieces))]
			}
			spelled := w.null
			if row[field] != "" {
				spelled = w.spell(row[field])
			}
			text.WriteString(w.separator + spelled)
		}
		text.WriteString("\n")
		want = append(want, row)
	}
	return text.String(), want
}

func TestRandomExportsGiveTheirRowsOrAMessage(t *testing.T) {
	for name, w := range tableWriters() {
		for seed := range uint64(20) {
			file, want := w.randomTable(rand.New(rand.NewPCG(seed, 0)), 30)
			documents, messages := readTable(t, file)
			rows := map[string]map[string]string{}
			for _, document := range documents {
				var row map[string]string
				must.Succeed(t, json.Unmarshal([]byte(document), &row))
				rows[row["id"]] = row
			}
			for _, row := range want {
				got, loaded := rows[row["id"]]
				refused := !loaded && strings.Contains(strings.Join(messages, ""), "quotes join the lines")
				if !maps.Equal(got, row) && !refused {
					t.Fatalf("%s, seed %d: got %q, want %q, with %q", name, seed, got, row, messages)
				}
			}
		}
	}
}

func TestRowsAcrossBlocksAreWhole(t *testing.T) {
	const header, row = "id,a\r\n", "2,\"x\"\"\r\ny\"\r\n"
	for inFirstBlock := range len(row) + 1 {
		padding := strings.Repeat("p", blockBytes-len(header+"1,\r\n")-inFirstBlock)
		documents, messages := readTable(t, header+"1,"+padding+"\r\n"+row+"3\r\n")
		isWhole := len(documents) == 2 && documents[1] == `{"id":"2","a":"x\"\r\ny"}`
		if !isWhole || len(messages) != 1 || !strings.HasPrefix(messages[0], "line 5: ") {
			t.Errorf("with %d bytes in the first block: %.40q, %q", inFirstBlock, documents, messages)
		}
	}
}

func TestLaterBlockShowsTheDialect(t *testing.T) {
	documents, messages := readTable(t, "id\ta\n1\t"+strings.Repeat("p", blockBytes)+"\n2\tx\\ny\n3\t\\N\n")
	if len(messages) > 0 || documents[1] != `{"id":"2","a":"x\ny"}` {
		t.Errorf("%.40q, %q", documents, messages)
	}
}

func TestLateNullMarkNamesTheEmptyCellsBeforeIt(t *testing.T) {
	_, messages := readTable(t, "id\ta\n1\t\n2\t"+strings.Repeat("p", blockBytes)+"\n3\t\\N\n")
	if len(messages) != 1 || !strings.HasPrefix(messages[0], "line 2: empty cells were taken for missing fields") {
		t.Errorf("the messages are %q", messages)
	}
}
