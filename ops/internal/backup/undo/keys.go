package undo

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
)

const (
	maxKeyLine = 17 << 20  // maxKeyLine is a number of bytes that no line of a dump reaches.
	maxNamed   = 5_000_000 // maxNamed limits the keys and versions in a keySet, and so its memory.

	// A report of dropped lines also counts outside of the period: clocks differ, and the report follows the loss.
	dropsBefore = time.Second
	dropsAfter  = time.Minute
)

// KeyName names a key as a dump does.
type KeyName struct {
	Key       string  `json:"key,omitempty"`
	KeyBase64 *string `json:"key_base64,omitempty"` // KeyBase64 replaces a Key that is empty or not text.
	DB        int     `json:"db,omitempty"`
}

func nameOf(stored string) KeyName {
	db, key, _ := keyname.Parse(stored)
	if key == "" || !utf8.ValidString(key) {
		return KeyName{KeyBase64: new(base64.StdEncoding.EncodeToString([]byte(key))), DB: db}
	}
	return KeyName{Key: key, DB: db}
}

// stored is the inverse of nameOf.
func (n *KeyName) stored() (string, error) {
	switch {
	case (n.Key == "") == (n.KeyBase64 == nil):
		return "", errors.New(`need either "key" or "key_base64"`)
	case n.DB < 0 || n.DB >= keyname.Databases:
		return "", fmt.Errorf(`"db" is %d, want 0 to %d`, n.DB, keyname.Databases-1)
	case n.KeyBase64 == nil:
		return keyname.Stored(n.DB, n.Key), nil
	}
	key, err := base64.StdEncoding.DecodeString(*n.KeyBase64)
	if err != nil {
		return "", fmt.Errorf(`"key_base64": %w`, err)
	}
	return keyname.Stored(n.DB, string(key)), nil
}

// Label returns the name for display.
func (n *KeyName) Label() string {
	label := human.Text(n.Key)
	if n.KeyBase64 != nil {
		label = fmt.Sprintf("%q (base64)", *n.KeyBase64)
	}
	if n.DB != 0 {
		label += fmt.Sprintf(" (database %d)", n.DB)
	}
	return label
}

// keyLine has the fields that matter in a line of a dump, of an audit log, or of an undo.
type keyLine struct {
	KeyName
	Version *string `json:"version"` // An empty Version says that the version of a write is unknown.
	Action  Action  `json:"action"`

	Tenant   string `json:"tenant"`
	TenantID string `json:"tenant_id"`
	Target   string `json:"target"`

	Time      time.Time `json:"time"`
	Operation string    `json:"operation"`
	Outcome   string    `json:"outcome"`
	Dropped   int64     `json:"dropped"`
	Since     time.Time `json:"since"` // Lines were dropped from Since until Time.

	Message string `json:"@message"` // Message is set in a line of a process's log.
}

// concerns reports whether the lines that l reports as dropped may be of a period.
func (l *keyLine) concerns(from, to time.Time) bool {
	if l.Time.IsZero() {
		return true
	}
	return l.Time.After(from.Add(-dropsBefore)) && cmp.Or(l.Since, l.Time).Before(to.Add(dropsAfter))
}

// keyDigest stands for a key, or for a key and a version. Its size does not depend on the key.
type keyDigest [16]byte

func digestOf(key, version string) keyDigest {
	sum := sha256.Sum256([]byte(version + " " + key))
	return keyDigest(sum[:])
}

// keySet is what the lines of Options.KeyFiles name.
type keySet struct {
	tenant   string
	from, to time.Time

	keys     map[keyDigest]bool // keys has true for a key of which only the named versions may be undone.
	versions map[keyDigest]bool
	lines    atomic.Int64
	ignored  int64
	// before and after count the lines whose times are outside the period.
	before, after int64
}

func (s *keySet) names(key string) bool {
	_, named := s.keys[digestOf(key, "")]
	return named
}

func (s *keySet) namesVersion(key string, version coord.ChangeID) bool {
	return s.versions[digestOf(key, version.String())]
}

// permits reports whether a version of a selected key may be undone.
func (s *keySet) permits(key string, version coord.ChangeID) bool {
	return !s.keys[digestOf(key, "")] || s.namesVersion(key, version)
}

// readKeys reads Options.KeyFiles, once the two moments are known.
func (u *job) readKeys(ctx context.Context) error {
	if len(u.opts.KeyFiles) == 0 {
		return nil
	}
	s := &keySet{
		tenant: u.opts.Tenant, from: u.result.From, to: u.result.To,
		keys: map[keyDigest]bool{}, versions: map[keyDigest]bool{},
	}
	defer u.reporter.Show(progress.Func(func() string {
		return "reading -keys: " + human.Count(s.lines.Load(), "line")
	}))()
	for _, path := range u.opts.KeyFiles {
		if err := s.read(ctx, path, u.opts.Stdin); err != nil {
			return fmt.Errorf("-keys %s: %w", path, err)
		}
	}

	if s.ignored > 0 {
		u.reporter.Printf("-keys: ignored %s of other tenants, refusals, conflicts or requests without a key",
			human.Count(s.ignored, "line"))
	}
	if s.before > 0 {
		u.reporter.Printf("-keys: has %s from before the first backup; if the mistake began then, "+
			"give an earlier -from", human.Count(s.before, "write"))
	}
	if s.after > 0 {
		u.reporter.Printf("-keys: has %s from after the second backup; if the mistake went on, give a later -to",
			human.Count(s.after, "write"))
	}
	if len(s.keys)+len(s.versions) == 0 {
		return fmt.Errorf("-keys names no key of tenant %q", s.tenant)
	}
	u.keys = s
	u.result.Unchanged = int64(len(s.keys)) // The comparison subtracts each key that differs.
	return nil
}

func (s *keySet) read(ctx context.Context, path string, stdin io.Reader) error {
	input := stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		input = f
	}

	lines := bufio.NewScanner(input)
	lines.Buffer(nil, maxKeyLine)
	// A process's log has lines of plain text, which are a mistake in any other file.
	var isLog bool
	var plainErr error
	logLine := regexp.MustCompile(`^(\{"@level":|\d{4}-\S+ \[[A-Z]+\] )`)
	for number := 1; ctx.Err() == nil && lines.Scan(); number++ {
		s.lines.Add(1)
		text := bytes.TrimSpace(lines.Bytes())
		isLog = isLog || logLine.Match(text)
		if err := s.addLine(text); err != nil {
			err = fmt.Errorf("line %d: %w", number, err)
			if !isPlainText(text) {
				return err
			}
			plainErr = cmp.Or(plainErr, err)
		}
	}

	if isLog {
		plainErr = nil
	}
	return cmp.Or(plainErr, lines.Err(), ctx.Err())
}

// isPlainText reports whether a line is certainly no audit line, not even one that was cut off or has got a prefix.
func isPlainText(line []byte) bool {
	return !bytes.HasPrefix(line, []byte("{")) &&
		!bytes.Contains(line, []byte(`"outcome":`)) && !bytes.Contains(line, []byte(`"dropped":`))
}

func (s *keySet) addLine(text []byte) error {
	if len(text) == 0 {
		return nil
	}
	if !utf8.Valid(text) {
		return errors.New("not valid UTF-8")
	}
	var l keyLine
	err := json.Unmarshal(text, &l)
	if l.Message != "" && l.Message != "audit" {
		return nil // Other messages name keys too, such as that of a slow read, and their fields may have other types.
	}
	if err != nil {
		return fmt.Errorf(`want JSON such as {"key":"cart/7"}: %w`, err)
	}

	keyless := l.Key == "" && l.KeyBase64 == nil
	switch {
	case cmp.Or(l.Tenant, l.TenantID, l.Target, s.tenant) != s.tenant:
	case keyless && l.Operation != "" && l.Outcome != "":
		// This request concerns no single key. Its field "dropped" counts repeats, and not lost writes.
	case l.Dropped > 0 && l.concerns(s.from, s.to):
		return fmt.Errorf("the log has dropped %s, so keys may be missing; remove this line to go on without them",
			human.Count(l.Dropped, "line"))
	case l.Dropped > 0 && keyless:
	case l.Action == ActionConflict:
		// The undo has left this key to another writer, whose change must not be taken for that of the undo.
	case l.Outcome == "" || l.Outcome == "ok" || l.Outcome == coord.InDoubt.String():
		return s.add(&l)
	}
	s.ignored++
	return nil
}

func (s *keySet) add(l *keyLine) error {
	key, err := l.stored()
	if err != nil {
		return err
	}
	if l.Version != nil && *l.Version != "" {
		if _, err := coord.ParseChangeID(*l.Version); err != nil {
			return fmt.Errorf(`"version": %w`, err)
		}
		s.versions[digestOf(key, *l.Version)] = true
	}

	// If the version of a write is unknown, the key's change can be anybody's.
	restricted := l.Version != nil || l.Outcome == coord.InDoubt.String()
	// A write from before the period must not turn another writer's change into a conflict.
	earlier := !l.Time.IsZero() && l.Time.Before(s.from)
	if !restricted || !earlier {
		d := digestOf(key, "")
		s.keys[d] = s.keys[d] || restricted
	}
	if earlier {
		s.before++
	} else if l.Time.After(s.to) {
		s.after++
	}

	if len(s.keys)+len(s.versions) > maxNamed {
		return fmt.Errorf("more than %d keys and versions; use -prefix, or undo the keys in parts", maxNamed)
	}
	return nil
}
