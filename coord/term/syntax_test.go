package term

import (
	"bytes"
	"encoding/json/jsontext"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

var sampleDocuments = []string{
	`{"a":1,"b":{"c":"x\u00e9\n, and more than eight bytes","d":[1,2,{"c":null}]},"\u0061":-0.5e+3,"é":[true,false]}`,
	" {\t\"b\" : [ { \"c\" : 1 } ] ,\r\n\"a\" : \"\\ud800\" , \"é\" : [ ] , " +
		"\"b\":{\"c\":0,\"c\":[], \"d\":[ {} , 10E1 ]} } ",
	`{"b":{"d":["\"\\\/\b\f\r\t", "` + "\xff\x7f" + `"]},"b.c":0.25,"a":{}}`,
}

var samplePaths = [][]string{{"a"}, {"b"}, {"b", "c"}, {"b", "d"}, {"é"}}

// partsOf returns the elements of an array, or the names and values of an object, as the standard library finds them.
func partsOf(t *testing.T, value jsontext.Value) (parts []jsontext.Value) {
	decoder := lenientDecoder(value)
	must.Value(decoder.ReadToken())(t)
	for decoder.PeekKind() != ']' && decoder.PeekKind() != '}' {
		parts = append(parts, must.Value(decoder.ReadValue())(t).Clone())
	}
	return parts
}

// follow returns the value to which some names lead, or nil.
func follow(t *testing.T, value jsontext.Value, path []string) (found jsontext.Value) {
	if len(path) == 0 {
		return value
	}
	if value.Kind() != '{' {
		return nil
	}
	for member := range slices.Chunk(partsOf(t, value), 2) {
		if name, _ := jsontext.AppendUnquote(nil, member[0]); string(name) == path[0] {
			found = follow(t, member[1], path[1:])
		}
	}
	return found
}

// expectAgreement checks that a Document reads a text as the standard library does.
func expectAgreement(t *testing.T, d *Document, text jsontext.Value) (isObject bool) {
	var fields []string
	for _, path := range samplePaths {
		fields = append(fields, strings.Join(path, "."))
	}
	isValid := text.IsValid(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	isObject = d.Read(text, fields)
	if isObject != (isValid && text.Kind() == '{') {
		t.Fatalf("%.200q is an object: %t", text, isObject)
	}
	if !isObject {
		return false
	}

	same := func(a, b jsontext.Value) bool { return bytes.Equal(a, b) }
	for i, path := range samplePaths {
		got := d.Value(fields[i])
		if want := follow(t, text, path); !same(got, want) {
			t.Fatalf("in %q, %s is %q, want %q", text, fields[i], got, want)
		}
		elements := slices.Collect(d.elements(got))
		if got.Kind() == '[' && !slices.EqualFunc(elements, partsOf(t, got), same) {
			t.Fatalf("%q has the elements %q", got, elements)
		}
	}
	return true
}

func TestSyntaxAgreesWithTheStandardLibrary(t *testing.T) {
	const alphabet = "{}[]\",:\\/ \t\n019-+.eEutfnlaF\x00\x1f\x7f\x80\xa2\xdc\xff"
	const texts = 50_000
	random := rand.New(rand.NewPCG(1, 2))
	var d Document
	objects := 0
	for range texts {
		text := []byte(sampleDocuments[random.IntN(len(sampleDocuments))])
		for range random.IntN(4) {
			at := random.IntN(len(text) + 1)
			removed := []int{0, 0, 1, 1, 1, 2, len(text)}[random.IntN(7)]
			added := alphabet[random.IntN(len(alphabet)):][:random.IntN(2)]
			text = slices.Replace(text, at, min(at+removed, len(text)), []byte(added)...)
		}
		if expectAgreement(t, &d, text) {
			objects++
		}
	}
	if objects < texts/5 || objects > texts*4/5 {
		t.Errorf("%d of %d texts are objects, want many of each kind", objects, texts)
	}
}

// A string is read in words of eight bytes.
func TestSyntaxJudgesEachByteAtEachPlaceOfAString(t *testing.T) {
	var d Document
	for _, filler := range []string{"x", " ", "\xff"} {
		for place := range 18 {
			for b := range 256 {
				content := []byte(strings.Repeat(filler, 18))
				content[place] = byte(b)
				expectAgreement(t, &d, slices.Concat([]byte(`{"a":"`), content, []byte(`"}`)))
			}
		}
	}
}

func TestSyntaxLimitsNestingAsTheStandardLibraryDoes(t *testing.T) {
	for _, around := range [][2]string{{`{"z":`, `}`}, {`{"b":{"c":`, `}}`}} {
		for _, inner := range [][3]string{{"[", "", "]"}, {`{"z":`, "1", "}"}} {
			for _, depth := range []int{maxNesting, maxNesting + 1} {
				n := depth - len(around[1])
				text := around[0] + strings.Repeat(inner[0], n) + inner[1] + strings.Repeat(inner[2], n) + around[1]
				if got := expectAgreement(t, new(Document), []byte(text)); got != (depth == maxNesting) {
					t.Errorf("a text with %d levels is an object: %t", depth, got)
				}
			}
		}
	}
}

func FuzzSyntax(f *testing.F) {
	for _, text := range sampleDocuments {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) { expectAgreement(t, new(Document), text) })
}

func BenchmarkRead(b *testing.B) {
	order := []byte(`{"id":4711,"status":"open","created":"2026-05-01T11:00:00Z","total":129.5,` +
		`"customer":{"name":"Zoë Example","email":"zoe@example.com","vip":false},"tags":["gift","express"],` +
		`"note":"Please leave the parcel with the neighbours on the second floor if nobody answers the door."}`)
	fields := []string{"status", "total"}
	var d Document
	b.SetBytes(int64(len(order)))
	for b.Loop() {
		if !d.Read(order, fields) {
			b.Fatal("no object")
		}
	}
}
