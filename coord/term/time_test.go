package term

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Terms are stored, so a change of these two lists needs a new coord.TermFormat.
func TestEveryUsualSpellingOfATimeIsATime(t *testing.T) {
	for want, spellings := range map[string][]string{
		"2026-05-01T00:00:00.000000000Z": {"2026-05-01", "2026-05-01[u-ca=hebrew]", "2026-04-30T22:00-02"},
		"2026-05-01T12:00:00.000000000Z": {
			"2026-05-01T12:00:00", "2026-05-01 12:00:00", "2026-05-01T12:00", "2026-05-01 12:00",
			"2026-05-01t12:00:00z", "2026-05-01T12:00Z", "2026-05-01 12:00:00 UTC", "2026-05-01 12:00:00 GMT",
			"2026-05-01 14:00:00 +0200", "2026-05-01 15:00:00 +0300 +03", "2026-05-01 12:00:00 +0000 UTC m=+0.01",
			"2026-05-01 14:00:00.000 +02:00", "2026-05-01 14:00:00 +0200 CEST", "2026-05-01T12:00[UTC]",
			"2026-05-01T14:00:00+02:00[Europe/Oslo]", "2026-05-01T14:00+02:00[!Europe/Oslo][u-ca=japanese]",
		},
		"2026-05-01T12:00:00.123000000Z": {"2026-05-01 12:00:00.123", "2026-05-01 12:00:00,123"},
	} {
		for _, spelling := range spellings {
			if got := inUTC([]byte(spelling), coord.TermFormat3); string(got) != want {
				t.Errorf("%s is %s, want %s", spelling, got, want)
			}
			if isTime([]byte(spelling), coord.TermFormat2) {
				t.Errorf("%s is a time in format 2", spelling)
			}
		}
	}
}

func TestATimeThatCouldBeMisreadIsText(t *testing.T) {
	for _, text := range []string{
		"2026-05", "2026-02-30", "0000-00-00 00:00:00", "2026-05-01 ", "2026-05-01T", "2026-05-01T12", "2026-05-01[]",
		"2026-05-01 11:00 PM", "2026-05-01 11:00:00 +02 PM", "2026-05-01 12:00:00 CEST", "2026-05-01 12:00:00 UTC+2",
		"2026-05-01 12:00:00 UTC +02", "2026-05-01T12:00[Europe/Oslo]", "2026-05-01[Europe/Oslo]", "2026-05-01 24:00",
		"2026-05-01T12:00.5", "2026-05-01T12:00:00.", "2026-05-01T12:00:00Z#1", "2026-05-01-report", "2026-05-01:00",
	} {
		if isTime([]byte(text), coord.TermFormat3) {
			t.Errorf("%s is a time", text)
		}
	}
}

func TestBoundsCompareDatesAndTimesAsInstants(t *testing.T) {
	expectMatches(t, newest,
		matching{
			`[["a","<","2026-05-01T12:00:00Z"]]`,
			ofA(`"2026-05-01 09:00:00"`, `"2026-05-01"`), ofA(`"2026-05-01 23:00:00"`, `"2026-05-01 12:00"`),
		},
		matching{
			`[["a",">=","2026-05-01T00:00:00Z"],["a","<","2026-05-02 00:00"]]`,
			ofA(`"2026-05-01"`, `"2026-05-02T01:00+02"`), ofA(`"2026-05-02"`, `"2026-04-30"`),
		},
	)
}

func TestABoundThatOnlyLooksLikeATimeIsRefused(t *testing.T) {
	for _, c := range []struct {
		format      coord.TermFormat
		bound, want string
	}{
		{newest, "2026-05-01T12:00[Europe/Oslo]", "no offset"},
		{newest, "2026-05-01 12:00:00 CEST", "no offset"},
		{newest, "2026-05-01 24:00:00", "does not exist"},
		{newest, "2026-05-01T12:00:00+2", "no offset"},
		{coord.TermFormat2, "2026-05-01T12:00", "rebuilt its indexes"},
	} {
		_, err := ParseFilter(fmt.Sprintf(`[["a","<",%q]]`, c.bound), c.format)
		wantRefusal(t, c.bound, err, c.want)
	}
}

func TestStartsWithFindsATimeByItsStoredBeginning(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	layouts := []string{time.RFC3339, time.DateOnly, time.DateTime, "2006-01-02 15:04-07", "2006-01-02x", "200601"}
	spelling := func() string {
		day := time.Date([]int{0, 1999, 2026, 9999}[r.IntN(4)], time.Month(1+r.IntN(2)*11), 1+r.IntN(2)*30, 0, 0, 0, 0,
			time.FixedZone("", (r.IntN(47)-23)*3600))
		return day.Add(time.Duration(r.IntN(24)) * time.Hour).Format(layouts[r.IntN(len(layouts))])
	}
	d := Document{Format: newest}
	for range 3000 {
		beginning := spelling()
		stored := []string{beginning, spelling()}[r.IntN(2)]
		beginning = beginning[:r.IntN(len(beginning)+1)]
		filter := must.Value(ParseFilter(fmt.Sprintf(`[["a","starts_with",%q]]`, beginning), newest))(t)
		d.Read([]byte(`{"a":`+strconv.Quote(stored)+`}`), filter.Fields())

		want := strings.HasPrefix(stored, beginning)
		if got := filter.Judge(&d).Unmet == nil; got != want {
			t.Fatalf("%s begins with %s: %t", stored, beginning, got)
		}
		inRange := filter[0].has([]byte(d.Join(filter.Fields())))
		if (want && !inRange) || (filter[0].IsExact() && inRange != want) {
			t.Fatalf("an index finds %s for the beginning %s: %t", stored, beginning, inRange)
		}
	}
}
