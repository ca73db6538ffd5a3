package term

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
)

func TestNocaseIgnoresCaseButNotAccents(t *testing.T) {
	expectMatches(t, newest,
		matching{`[["a[nocase]","=","Maße"]]`, ofA(`"MASSE"`, `"maẞe"`), ofA(`"Mase"`, `"Mäße"`)},
		matching{`[["a[nocase]","in",["É",1]]]`, ofA(`"e\u0301"`, `1`), ofA(`"e"`)},
		matching{`[["a[nocase]","=","ΟΔΟΣ"]]`, ofA(`"οδος"`), nil},
		matching{`[["a[nocase]","=","\u13a0"]]`, ofA(`"\uab70"`, `"\u13a0"`), nil},
		matching{`[["a[nocase]","starts_with","E"]]`, ofA(`"ed"`), ofA(`"e\u0301"`)},
		matching{`[["a[nocase]","contains","SS"],["a","contains","ß"]]`, ofA(`"Maße"`), ofA(`"Masse"`)},
		matching{`[["a[nocase]",">","a"],["a[nocase]","<","C"]]`, ofA(`"B"`, `"b"`), ofA(`"A"`, `"c"`)},
		matching{`[["a[].b[nocase]","=","x"],["a[].c","!=",1]]`, ofA(`[{"b":"X"}]`), ofA(`[{"b":"X","c":1}]`)},
		matching{`[["a[nocase]","=","izmir"]]`, ofA(`"İzmir"`, `"İZMİR"`, `"I\u0307zmir"`), ofA(`"ızmir"`, `"ízmir"`)},
		matching{`[["a[nocase]","contains","istanbul"]]`, ofA(`"İSTANBUL"`), nil},
		// Unicode 16.0 has assigned these two, as a capital and its small letter.
		matching{`[["a[nocase]","=","A\ua7dcB"]]`, ofA(`"a\ua7dcb"`), ofA(`"a\u019bb"`)},
	)
}

func TestNocaseKeepsTimes(t *testing.T) {
	noon := ofA(`"2026-05-01T14:00:00+02:00"`, `"2026-05-01t12:00:00z"`)
	expectMatches(t, newest,
		matching{`[["a[nocase]","=","2026-05-01T12:00:00Z"]]`, noon, nil},
		matching{`[["a[nocase]","starts_with","2026-05-01T12"]]`, noon[1:], noon[:1]},
		matching{`[["a[nocase]","<","2026-05-01T12:00:00.5Z"]]`, noon, ofA(`"2026-05-01T12:00:01Z"`)},
	)
}

// Folded terms are stored. If a release of Go or of x/text changes this hash, its nodes would disagree with all others.
func TestFoldingIsFrozen(t *testing.T) {
	const want = "205d7b3efbdb7ec30b6df88224322281d933e546e5ac29ea045a10cab9debb40"
	hash := sha256.New()
	var folded []byte
	for r := range unicode.MaxRune + 1 {
		if !utf8.ValidRune(r) {
			continue
		}
		// Between a letter and an accent, a character also shows how it is ordered and composed.
		folded = appendFolded(folded[:0], []byte(string(r)), coord.TermFormat2)
		folded = appendFolded(folded, []byte("A"+string(r)+"\u0323"), coord.TermFormat2)
		hash.Write(append(folded, 0))
	}
	if got := fmt.Sprintf("%x", hash.Sum(nil)); got != want {
		t.Errorf("the folding of all characters has the hash %s", got)
	}
}
