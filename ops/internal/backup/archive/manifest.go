package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
)

const (
	// A release neither continues nor removes a backup whose manifest has a higher format than it knows.
	firstManifestFormat    = 1
	previousManifestFormat = 6 // previousManifestFormat is the last one of backups without records.
	manifestFormat         = 7 // manifestFormat is that of backups with idempotency records and revocations.

	maxNumber   = 1 << 53  // maxNumber limits Place.Number, so that the next number cannot overflow.
	maxManifest = 64 << 20 // maxManifest is the size limit of a manifest in bytes.
)

// ManifestSuffix turns the name of a backup into that of its manifest's object.
const ManifestSuffix = ".json"

// Manifest describes a backup in a Store. A manifest is not encrypted, and contains neither keys nor values.
//
// A backup is two objects: NAME.backup (NAME.backup.age if encrypted) and the manifest NAME.json.
// The invariant: a manifest is written only after the backup was read back, and no name is written twice.
// So a failed backup leaves the existing backups intact. Two incremental backups that run at the same time
// build on the same earlier backup, and each of the two can be restored.
type Manifest struct {
	Name string `json:"name"`
	// Time is the backup's moment by the cluster's clock. Without OneMoment, Time is when the backup ended.
	Time time.Time `json:"time"`
	// Chain names the full backup that a restore of this backup starts from.
	Chain    string `json:"chain"`
	Previous string `json:"previous,omitempty"` // Previous names the backup that an incremental backup builds on.
	Place

	OneMoment bool     `json:"one_moment,omitempty"`      // OneMoment is set if the backup comes from a snapshot.
	Missing   []string `json:"missing_tenants,omitempty"` // Missing lists the tenants that could not be read.
	// Partitioned is set if a tenant has partitions.
	Partitioned bool `json:"partitioned,omitempty"`
	// HasDefinitions is set if the data defines secondary indexes. The manifest omits them, since a prefix is a part of
	// keys.
	HasDefinitions bool `json:"has_definitions,omitempty"`
	HasRecords     bool `json:"has_records,omitempty"` // HasRecords is format.Contents.Records.
	// HasRevocations is set if the data has revocations. The manifest omits them, because it is not encrypted.
	HasRevocations bool `json:"has_revocations,omitempty"`
	// BegunFor lists the storage nodes for whose return the chain's full backup was made. They cause no further one.
	BegunFor []string `json:"begun_for,omitempty"`

	Cluster  string `json:"cluster"`
	Only     string `json:"only,omitempty"` // Only names the tenant of a single-tenant backup.
	Versions int64  `json:"versions"`

	Recipients []string `json:"recipients,omitempty"` // Recipients are the sorted public keys of an encrypted backup.
	Size       int64    `json:"size"`                 // Size is the data object's size in bytes.
	SHA256     string   `json:"sha256"`               // SHA256 is the data object's hexadecimal digest.

	// Base holds the starting point of the next incremental backup. List omits Base, which may be large.
	Base *Base `json:"base,omitempty"`

	outline outline // outline is set if the manifest was read from a store.
}

// Place orders the backups of a store without trusting a clock. Release 0.1.0 writes no Place, but dates each backup
// later than all backups that 0.1.0 can read.
type Place struct {
	// Number is higher than all numbers that the backup's command had seen in the store. Since release 0.4.0, it is
	// also at least the backup's Time in Unix milliseconds, which orders the backups of commands that run at once.
	Number int64 `json:"number,omitempty"`
	// After is the Time of the last backup that release 0.1.0 had written to the store by then, or zero.
	After time.Time `json:"after,omitzero"`
}

// place returns the position of a backup in its store, also for a backup of release 0.1.0.
func (m *Manifest) place() Place {
	if m.Number == 0 {
		return Place{After: m.Time}
	}
	return m.Place
}

// compare orders backups, oldest first.
func (m *Manifest) compare(other *Manifest) int {
	a := m.place()
	b := other.place()
	return cmp.Or(a.After.Compare(b.After), cmp.Compare(a.Number, b.Number),
		m.Time.Compare(other.Time), strings.Compare(m.Name, other.Name))
}

// check returns an error if the manifest contradicts itself.
func (m *Manifest) check() error {
	switch {
	case m.Base == nil || slices.Contains(m.Base.Tenants, nil) || m.Time.IsZero():
		return errors.New("it is incomplete")
	case m.Base.Sparse && m.Previous == "":
		return errors.New("it omits unchanged tenants, but continues no backup")
	case m.Number < 0 || m.Number > maxNumber || m.Size <= 0 || m.Versions < 0:
		return fmt.Errorf("it has the number %d, %d bytes and %d versions, which cannot be true",
			m.Number, m.Size, m.Versions)
	case m.Previous == m.Name || (m.Previous == "") != (m.Chain == m.Name):
		return fmt.Errorf("it continues %q in the chain of %q, which cannot be true", m.Previous, m.Chain)
	}
	return nil
}

// Base is what the next incremental backup, and a reader of single tenants, need to know of a backup.
type Base struct {
	ID        string `json:"id"` // ID, CreatedAt and Mark are copied from the backup file.
	CreatedAt int64  `json:"created_at"`
	Mark      []byte `json:"mark"`
	// Tenants omits tenants that were deleted during the backup, or could not be read.
	Tenants []*format.Tenant `json:"tenants"`
	// Sparse means that the backup also holds the previous backup's other tenants, except for those in Dropped.
	Sparse  bool     `json:"sparse,omitempty"`
	Dropped []string `json:"dropped,omitempty"`

	// IndexSHA256 and Previous are copied from a file with an index. The checksum ties the file's parts to this
	// manifest, as Manifest.SHA256 does for the whole object.
	IndexSHA256 string           `json:"index_sha256,omitempty"`
	Previous    *format.Previous `json:"previous,omitempty"`

	// Held has all tenants that the backup holds, if this process has made it. Backups share the unchanged elements.
	Held []*format.Tenant `json:"-"`
}

// storedManifest adds a checksum to a manifest, because a damaged Base could make the next incremental
// backup miss keys.
type storedManifest struct {
	Format int `json:"format"`
	// Summary comes early, so that it can be read alone; see summaryOf.
	Summary *storedManifest `json:"summary,omitempty"`
	// Checksum is the hexadecimal SHA-256 of the JSON in the field Backup, without white space.
	Checksum string          `json:"checksum"`
	Backup   json.RawMessage `json:"backup"`
}

// DataObject returns the name of the object with the data.
func (m *Manifest) DataObject() string {
	if len(m.Recipients) > 0 {
		return m.Name + ".backup.age"
	}
	return m.Name + ".backup"
}

// WriteManifest stores a manifest, and so adds its backup to the store.
func WriteManifest(ctx context.Context, store objectstore.Store, m *Manifest) error {
	stored, err := encodeManifest(m)
	if err != nil {
		return err
	}
	if stored.Summary, err = summaryOf(m); err != nil {
		return err
	}
	write := func(w io.Writer) error { return json.NewEncoder(w).Encode(stored) }
	return store.Put(ctx, m.Name+ManifestSuffix, nil, write)
}

func encodeManifest(m *Manifest) (*storedManifest, error) {
	body, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	version := previousManifestFormat
	if m.HasRecords {
		version = manifestFormat
	}
	return &storedManifest{Format: version, Checksum: fmt.Sprintf("%x", sha256.Sum256(body)), Backup: body}, nil
}

// ErrUnreadable means that a manifest is damaged, or comes from a newer release than this program.
var ErrUnreadable = errors.New("cannot be read")

// ReadManifest reads the manifest of the named backup. The error may wrap fs.ErrNotExist or ErrUnreadable.
func ReadManifest(ctx context.Context, store objectstore.Store, name string) (*Manifest, error) {
	r, err := store.Get(ctx, name+ManifestSuffix)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxManifest))
	if err != nil {
		return nil, err
	}
	m, err := decodeManifest(text)
	if err == nil && m.Name != name {
		err = fmt.Errorf("it describes %q", m.Name)
	}
	if err != nil {
		return nil, fmt.Errorf("%s%s %w: %w", name, ManifestSuffix, ErrUnreadable, err)
	}
	return m, nil
}

func decodeManifest(text []byte) (*Manifest, error) {
	var stored storedManifest
	if err := json.Unmarshal(text, &stored); err != nil {
		return nil, err
	}
	if stored.Format < firstManifestFormat || stored.Format > manifestFormat {
		return nil, fmt.Errorf("it has format %d, and this release knows formats up to %d",
			stored.Format, manifestFormat)
	}
	var body bytes.Buffer
	if json.Compact(&body, stored.Backup) != nil || fmt.Sprintf("%x", sha256.Sum256(body.Bytes())) != stored.Checksum {
		return nil, errors.New("its checksum is wrong")
	}
	m := new(Manifest)
	if err := json.Unmarshal(stored.Backup, m); err != nil {
		return nil, err
	}
	if err := m.check(); err != nil {
		return nil, err
	}
	if m.HasRecords != (stored.Format == manifestFormat) { // The checksum does not cover the format.
		return nil, fmt.Errorf("its contents contradict its format %d", stored.Format)
	}
	m.outline = outlineOf(m.Base)
	return m, nil
}

// digest is a writer that computes the size and SHA-256 checksum of the written data.
type digest struct {
	sum  hash.Hash
	size int64
}

func newDigest() *digest { return &digest{sum: sha256.New()} }

func (d *digest) Write(p []byte) (int, error) {
	d.size += int64(len(p))
	return d.sum.Write(p)
}

func (d *digest) String() string { return hex.EncodeToString(d.sum.Sum(nil)) }

// verifiedObject reads a backup's object, and fails at the end if the checksum differs from the manifest.
type verifiedObject struct {
	io.ReadCloser
	manifest *Manifest
	read     *digest
}

// WriteData stores the data of a backup, encrypted for m.Recipients, and sets m.Size and m.SHA256.
func WriteData(
	ctx context.Context, store objectstore.Store, m *Manifest, size objectstore.Estimate, write func(io.Writer) error,
) error {
	stored := newDigest()
	err := store.Put(ctx, m.DataObject(), size, func(object io.Writer) error {
		w, err := format.Encrypt(io.MultiWriter(object, stored), m.Recipients)
		if err != nil {
			return err
		}
		if err := write(w); err != nil {
			return err
		}
		return w.Close()
	})
	m.Size = stored.size
	m.SHA256 = stored.String()
	return err
}

// OpenData reads the data of a backup as it is stored. The last Read fails if the checksum differs from m's.
func OpenData(ctx context.Context, store objectstore.Store, m *Manifest) (io.ReadCloser, error) {
	r, err := store.Get(ctx, m.DataObject())
	if err != nil {
		return nil, err
	}
	return &verifiedObject{r, m, newDigest()}, nil
}

func (v *verifiedObject) Read(p []byte) (int, error) {
	n, err := v.ReadCloser.Read(p)
	_, _ = v.read.Write(p[:n]) // Writing to a hash never fails.
	if m := v.manifest; err == io.EOF && v.read.String() != m.SHA256 {
		err = fmt.Errorf("found %d bytes with the SHA-256 checksum %s, expected %d with %s",
			v.read.size, v.read, m.Size, m.SHA256)
	}
	return n, err
}
