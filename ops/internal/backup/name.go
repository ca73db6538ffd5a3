package backup

import (
	"crypto/rand"
	"regexp"
	"strings"
	"time"
)

const (
	day = 24 * time.Hour

	nameTime = "20060102T150405Z"
	idLength = 12 // idLength is the length of the random part of a name.
)

// level is the rank of a backup in a Store. A backup builds only on one of at least its own level.
// Minute and hourly backups are called frequent. Only the continuous job makes them.
type level int

// The levels, in rising order.
const (
	minute level = iota
	hourly
	daily // Full backups and those of single commands have this level too.
)

func (l level) String() string { return [...]string{"minute", "hourly", "daily"}[l] }

// samePeriod reports whether two times are in the same minute, hour or UTC day.
func (l level) samePeriod(a, b time.Time) bool {
	period := [...]time.Duration{time.Minute, time.Hour, day}[l]
	return a.Truncate(period).Equal(b.Truncate(period))
}

// label is what the name of a backup says. It is enough to find and to remove frequent backups without their manifests.
//
//	20260301T000012Z-ID               a full or daily backup
//	20260301T140512Z-ID-minute-CHAIN  a frequent backup; CHAIN is the ID of its full backup
type label struct {
	name  string
	began time.Time
	id    string
	level level
	chain string // chain is empty unless the backup is frequent.
}

// newName returns a unique name for a full or daily backup that begins now.
func newName(now time.Time) string {
	return now.UTC().Format(nameTime) + "-" + strings.ToLower(rand.Text()[:idLength])
}

// newFrequentName returns a unique name for a frequent backup in the chain of the named full backup.
func newFrequentName(now time.Time, l level, chain string) string {
	return newName(now) + "-" + l.String() + "-" + labelOf(chain).id
}

var objectName = regexp.MustCompile(
	`^((\d{8}T\d{6}Z)-([a-z2-7]{12})(?:-(minute|hourly)-([a-z2-7]{12}))?)\.(?:json|backup|backup\.age)$`)

// parseName returns the label of the backup that an object belongs to. Unrelated objects yield !ok.
func parseName(object string) (_ label, ok bool) {
	parts := objectName.FindStringSubmatch(object)
	if parts == nil {
		return label{}, false
	}
	began, err := time.Parse(nameTime, parts[2])
	l := label{name: parts[1], began: began, id: parts[3], level: daily, chain: parts[5]}
	switch parts[4] {
	case minute.String():
		l.level = minute
	case hourly.String():
		l.level = hourly
	}
	return l, err == nil
}

// labelOf returns the label for the name of a backup, or zero if the name is invalid.
func labelOf(name string) label {
	l, _ := parseName(name + manifestSuffix)
	return l
}

// FormatMoment formats the moment of a backup exactly.
func FormatMoment(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
