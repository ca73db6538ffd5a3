package archive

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

// Level is the rank of a backup in a Store. A backup builds only on one of at least its own level.
// Minute and hourly backups are called frequent. Only the continuous job makes them.
type Level int

// The levels, in rising order.
const (
	Minute Level = iota
	Hourly
	Daily // Full backups and those of single commands have this level too.
)

func (l Level) String() string { return [...]string{"minute", "hourly", "daily"}[l] }

// SamePeriod reports whether two times are in the same minute, hour or UTC day.
func (l Level) SamePeriod(a, b time.Time) bool {
	period := [...]time.Duration{time.Minute, time.Hour, day}[l]
	return a.Truncate(period).Equal(b.Truncate(period))
}

// Label is what the name of a backup says. It is enough to find and to remove frequent backups without their manifests.
//
//	20260301T000012Z-ID               a full or daily backup
//	20260301T140512Z-ID-minute-CHAIN  a frequent backup; CHAIN is the ID of its full backup
type Label struct {
	Backup string
	Began  time.Time
	ID     string
	Level  Level
	Chain  string // Chain is empty unless the backup is frequent.
}

// NewName returns a unique name for a full or daily backup that begins now.
func NewName(now time.Time) string {
	return now.UTC().Format(nameTime) + "-" + strings.ToLower(rand.Text()[:idLength])
}

// NewFrequentName returns a unique name for a frequent backup in the chain of the named full backup.
func NewFrequentName(now time.Time, l Level, chain string) string {
	return NewName(now) + "-" + l.String() + "-" + LabelOf(chain).ID
}

var objectName = regexp.MustCompile(
	`^((\d{8}T\d{6}Z)-([a-z2-7]{12})(?:-(minute|hourly)-([a-z2-7]{12}))?)\.(?:json|backup|backup\.age)$`)

// ParseName returns the label of the backup that an object belongs to. Unrelated objects yield !ok.
func ParseName(object string) (_ Label, ok bool) {
	parts := objectName.FindStringSubmatch(object)
	if parts == nil {
		return Label{}, false
	}
	began, err := time.Parse(nameTime, parts[2])
	l := Label{Backup: parts[1], Began: began, ID: parts[3], Level: Daily, Chain: parts[5]}
	switch parts[4] {
	case Minute.String():
		l.Level = Minute
	case Hourly.String():
		l.Level = Hourly
	}
	return l, err == nil
}

// LabelOf returns the label for the name of a backup, or zero if the name is invalid.
func LabelOf(name string) Label {
	l, _ := ParseName(name + ManifestSuffix)
	return l
}

// FormatMoment formats the moment of a backup exactly.
func FormatMoment(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
