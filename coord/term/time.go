package term

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// In these shapes, 0 stands for any digit.
const (
	yearShape   = "0000"
	dateShape   = "0000-00-00"
	minuteShape = "00:00"
	clockShape  = "00:00:00"
)

const lastYear = 9999

// inUTC returns a text unchanged, unless it is a time. That becomes UTC with nine decimals, so that equal instants are
// equal, and ":00Z" sorts before ":00.5Z".
func inUTC(text []byte, format coord.TermFormat) []byte {
	if format >= coord.TermFormat3 && len(text) == len(dateShape) && beginsLike(text, dateShape) {
		return slices.Concat(text, []byte("T00:00:00.000000000Z")) // A day that does not exist keeps its place too.
	}
	instant, ok := parseTime(text, format)
	if !ok {
		return text
	}

	// A layout with the decimals would take three times as long. The point replaces the leading 1.
	const point = len(dateShape + "T" + clockShape)
	utc := instant.AppendFormat(make([]byte, 0, point+len(".000000000Z")), time.RFC3339)
	utc = strconv.AppendInt(utc[:point], int64(1e9+instant.Nanosecond()), 10)
	utc[point] = '.'
	return append(utc, 'Z')
}

func isTime(text []byte, format coord.TermFormat) bool {
	_, ok := parseTime(text, format)
	return ok
}

// parseTime returns the instant in UTC that a text spells in a format. The syntax is checked here because time.Parse
// accepts more, and nodes would disagree if a release of Go changed what that is.
func parseTime(text []byte, format coord.TermFormat) (_ time.Time, ok bool) {
	if !beginsLike(text, dateShape) {
		return time.Time{}, false
	}
	standard, ok := fromZonedSpelling(text, format)
	if !ok && format >= coord.TermFormat3 {
		standard, ok = fromUsualSpelling(text)
	}
	if !ok {
		return time.Time{}, false
	}
	instant, err := time.Parse(time.RFC3339Nano, string(standard))
	instant = instant.UTC()
	return instant, err == nil && instant.Year() >= 0 && instant.Year() <= lastYear
}

// fromZonedSpelling returns the spelling of RFC 3339 for a text that has a date, seconds and a zone.
func fromZonedSpelling(text []byte, format coord.TermFormat) (standard []byte, ok bool) {
	const separator = len(dateShape)
	if len(text) <= separator || !beginsLike(text[separator+1:], clockShape) {
		return nil, false
	}
	zone := text[separator+1+len(clockShape):]
	if beginsLike(zone, ".0") {
		zone = bytes.TrimLeft(zone[1:], digits)
	}
	if text[separator] == 'T' && isZone(zone) {
		return text, true
	}
	if format < coord.TermFormat2 || (text[separator] != 'T' && text[separator] != ' ') {
		return nil, false
	}

	local := text[:len(text)-len(zone)]
	zone = withColon(zone)
	if !isZone(zone) {
		return nil, false
	}
	standard = slices.Concat(local, zone)
	standard[separator] = 'T'
	return standard, true
}

const digits = "0123456789"

// fromUsualSpelling is like fromZonedSpelling for any text that begins with a date. What is missing counts as 0, and
// as UTC.
func fromUsualSpelling(text []byte) (standard []byte, ok bool) {
	rest, namesZone := cutAnnotations(text[len(dateShape):])
	minute := []byte(minuteShape)
	second := []byte(":00")
	var fraction []byte
	if len(rest) > 0 {
		if bytes.IndexByte([]byte("Tt "), rest[0]) < 0 || !beginsLike(rest[1:], minuteShape) {
			return nil, false
		}
		minute, rest = cutAt(rest[1:], len(minute))
	}
	if beginsLike(rest, ":00") {
		second, rest = cutAt(rest, len(second))
		if beginsLike(rest, ".0") || beginsLike(rest, ",0") {
			fraction, rest = cutAt(rest, len(rest)-len(bytes.TrimLeft(rest[1:], digits)))
		}
	}

	// The offset of a named zone depends on a database, whose release differs between nodes.
	zone, ok := usualZone(rest)
	if !ok || (namesZone && len(rest) == 0) {
		return nil, false
	}
	return slices.Concat(text[:len(dateShape)], []byte("T"), minute, second, fraction, zone), true
}

func cutAt(text []byte, at int) (before, after []byte) { return text[:at], text[at:] }

// cutAnnotations returns a text without the brackets of RFC 9557 at its end, as in [Europe/Oslo][u-ca=iso8601]. They
// change nothing about the digits before them. namesZone is set if one is the name of another zone than UTC.
func cutAnnotations(text []byte) (_ []byte, namesZone bool) {
	for bytes.HasSuffix(text, []byte("]")) {
		before, content, ok := bytes.CutLast(text[:len(text)-1], []byte("["))
		if !ok || len(content) == 0 {
			break
		}
		namesZone = namesZone || (!bytes.ContainsRune(content, '=') && !isUTC(content))
		text = before
	}
	return text, namesZone
}

// usualZone returns the zone of RFC 3339 for what follows a clock, such as "", " UTC", "+02" or " +0200 CEST".
func usualZone(text []byte) (zone []byte, ok bool) {
	zone, abbreviation, hasAbbreviation := bytes.Cut(bytes.TrimPrefix(text, []byte(" ")), []byte(" "))
	abbreviation, _, _ = bytes.Cut(abbreviation, []byte(" m=")) // Go adds the reading of its monotonic clock.
	if len(text) == 0 || (isUTC(zone) && !hasAbbreviation) {
		return []byte("Z"), true
	}
	zone = withColon(zone)
	return zone, isZone(zone) && (!hasAbbreviation || isAbbreviation(abbreviation))
}

// isAbbreviation reports whether a word names a zone, as CEST and +03 do. PM would change the meaning of a clock.
func isAbbreviation(word []byte) bool {
	isNoCapital := func(r rune) bool { return r < 'A' || r > 'Z' }
	return isZone(withColon(word)) || (len(word) > len("PM") && !bytes.ContainsFunc(word, isNoCapital))
}

func isUTC(name []byte) bool {
	return slices.Contains([]string{"Z", "z", "UTC", "GMT"}, string(name))
}

// withColon turns an offset such as +02 or +0200 into +02:00.
func withColon(zone []byte) []byte {
	switch len(zone) {
	case len("+02"):
		return slices.Concat(zone, []byte(":00"))
	case len("+0200"):
		return slices.Concat(zone[:3], []byte(":"), zone[3:])
	}
	return zone
}

func isZone(zone []byte) bool {
	if len(zone) != len("+00:00") {
		return string(zone) == "Z"
	}
	isOffset := beginsLike(zone, "+00:00") || beginsLike(zone, "-00:00")
	return isOffset && string(zone[1:3]) < "24" && string(zone[4:]) < "60"
}

// sortsAmongTimes reports whether a text has the place among the times that its reader expects. "2026-04" has, but
// "04/30/2026" has not, and neither has a clock in a zone such as CEST.
func sortsAmongTimes(text []byte, format coord.TermFormat) bool {
	const hourShape = dateShape + "T00"
	if len(text) <= len(hourShape) {
		return beginsLike(text, hourShape[:len(text)])
	}
	// Where a time with a T and no zone is text, it sorts like the same clock in UTC.
	return isTime(text, format) || (beginsLike(text, hourShape) && isTime(text, coord.NewestTermFormat))
}

// timesBeginningWith returns an interval with the terms of all times whose spelling has a beginning, and of some
// others: in UTC, such a time may be on the day before or after. The result ok is false if no time begins so.
func timesBeginningWith(beginning []byte) (terms coord.Interval, ok bool) {
	beginning = beginning[:min(len(beginning), len(dateShape))]
	if len(beginning) == 0 || !beginsLike(beginning, dateShape[:len(beginning)]) {
		return terms, false
	}

	const days = (lastYear + 1) / 400 * 146_097 // The calendar repeats after 400 years.
	dateOf := func(day int) []byte {
		return time.Date(0, time.January, 1+day, 0, 0, 0, 0, time.UTC).AppendFormat(nil, time.DateOnly)
	}
	compare := func(day int) int { return cmp.Compare(string(dateOf(day)[:len(beginning)]), string(beginning)) }
	first := sort.Search(days, func(day int) bool { return compare(day) >= 0 })
	end := sort.Search(days, func(day int) bool { return compare(day) > 0 })

	terms.Low = string(appendBeginning(nil, dateOf(max(first-1, 0))))
	terms.High = WithPrefix(string(appendBeginning(nil, dateOf(min(end, days-1))))).High
	return terms, first < end
}

// beginsLike reports whether a text begins with a shape, in which 0 stands for any digit.
func beginsLike(text []byte, shape string) bool {
	if len(text) < len(shape) {
		return false
	}
	for i, b := range text[:len(shape)] {
		if '0' <= b && b <= '9' {
			b = '0'
		}
		if b != shape[i] {
			return false
		}
	}
	return true
}
