package undo

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
)

// maxNamed limits the keys and versions in a keySet, and so its memory.
const maxNamed = 5_000_000

// errLogAsKeys refuses a log of writes. An excerpt of it hides the other writers, whose writes would be lost.
var errLogAsKeys = errors.New("this is a line of a log, which -keys does not take; to undo what one token wrote, " +
	"give -subject NAME, and each whole log with -log FILE")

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

// keyLine has the fields that matter in a line of a dump or of an undo.
type keyLine struct {
	KeyName
	Version *string `json:"version"` // An empty Version says that the version of a write is unknown.
	Action  Action  `json:"action"`

	LaterWriter string `json:"later_writer"`

	Tenant   string `json:"tenant"`
	TenantID string `json:"tenant_id"`

	// Only the lines of logs have these fields.
	Outcome any `json:"outcome"`
	Message any `json:"@message"`
}

// keyDigest stands for a key, or for a key and a version. Its size does not depend on the key.
type keyDigest [16]byte

func digestOf(key, version string) keyDigest {
	sum := sha256.Sum256([]byte(version + " " + key))
	return keyDigest(sum[:])
}

// keySet is what the lines of Options.KeyFiles name.
type keySet struct {
	tenant string

	keys      map[keyDigest]bool // keys has true for a key of which only the named versions may be undone.
	versions  map[keyDigest]bool
	strangers map[keyDigest]strangers // strangers has the other versions of such keys in the backups in between.
	lines     atomic.Int64
	ignored   int64
}

func (s *keySet) names(key string) bool {
	_, named := s.keys[digestOf(key, "")]
	return named
}

// permits reports whether a version of a selected key may be undone.
func (s *keySet) permits(key string, version coord.ChangeID) bool {
	return !s.keys[digestOf(key, "")] || s.versions[digestOf(key, version.String())]
}

// see notes a version that a backup in between holds.
func (s *keySet) see(key string, version coord.ChangeID) {
	if s.permits(key, version) {
		return
	}
	d := digestOf(key, "")
	seen := s.strangers[d]
	seen.add(version)
	s.strangers[d] = seen
}

// hasStranger reports whether a backup in between holds a version that is neither permitted nor the first backup's.
func (s *keySet) hasStranger(key string, first coord.ChangeID) bool {
	seen := s.strangers[digestOf(key, "")]
	return seen.besides(first)
}

// readKeys reads Options.KeyFiles.
func (u *job) readKeys(ctx context.Context) error {
	if len(u.opts.KeyFiles) == 0 {
		return nil
	}
	s := &keySet{
		tenant: u.opts.Tenant, keys: map[keyDigest]bool{}, versions: map[keyDigest]bool{},
		strangers: map[keyDigest]strangers{},
	}
	defer u.reporter.Show(progress.Func(func() string {
		return "reading -keys: " + human.Count(s.lines.Load(), "line")
	}))()
	for _, path := range u.opts.KeyFiles {
		if err := eachLine(ctx, path, u.opts.Stdin, s.addLine); err != nil {
			return fmt.Errorf("-keys %s: %w", path, err)
		}
	}

	if s.ignored > 0 {
		u.reporter.Printf("-keys: ignored %s of other tenants, of conflicts or of later writers",
			human.Count(s.ignored, "line"))
	}
	if len(s.keys) == 0 {
		return fmt.Errorf("-keys names no key of tenant %q", s.tenant)
	}
	u.keys = s
	return nil
}

func (s *keySet) addLine(text []byte) error {
	s.lines.Add(1)
	text = bytes.TrimSpace(text)
	if len(text) == 0 {
		return nil
	}
	if !utf8.Valid(text) {
		return errors.New("not valid UTF-8")
	}

	var l keyLine
	err := json.Unmarshal(text, &l)
	switch {
	case l.Outcome != nil || l.Message != nil || parseLogLine(text) != nil:
		return errLogAsKeys
	case err != nil:
		return fmt.Errorf(`want JSON such as {"key":"cart/7"}, or else a log with -subject and -log: %w`, err)
	case cmp.Or(l.Tenant, l.TenantID, s.tenant) != s.tenant:
	case l.Action == ActionConflict, l.LaterWriter != "":
		// The undo has left this key to another writer, whose change must not be taken for that of the undo.
	default:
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
	d := digestOf(key, "")
	s.keys[d] = s.keys[d] || l.Version != nil

	if len(s.keys)+len(s.versions) > maxNamed {
		return fmt.Errorf("more than %d keys and versions; use -prefix, or undo the keys in parts", maxNamed)
	}
	return nil
}
