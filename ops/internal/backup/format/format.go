package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	magic = "PairDBbk"

	formatQuorum = 2 // A file of formatQuorum has read each key at another time. Release 0.1.0 knows only this format.
	formatMoment = 3 // A file of formatMoment comes from a snapshot.
	// A file of formatPartitioned has the blocks of one of the other formats, and may have Tenant.PartitionBy
	// and Contents.Sparse.
	formatPartitioned = 4
	formatIndexed     = 5 // A file of formatIndexed is like one of formatPartitioned, and ends with an index.
	formatDefinitions = 6 // A file of formatDefinitions is like one of formatIndexed, and has Contents.Definitions.
	formatUnique      = 7 // A file of formatUnique is like one of formatDefinitions, and defines a unique index.
	formatRecords     = 8 // A file of formatRecords is like one of formatUnique, and has Contents.Records.

	flagUndecided = 1 // The bit flagUndecided of a version's flags stores Version.Undecided.

	headerBytes = len(magic) + 4 + 4
	blockHeader = 4 + 4 + 8 + 1
	// maxPayload limits the size of a block. A block contains one export message, which has at most 11 MiB.
	maxPayload   = 16 << 20
	usualPayload = 2 << 20 // usualPayload is a block size in bytes that only blocks with large values exceed.
	maxToken     = 8 << 10
	maxHead      = 64 << 10
)

// Kind is the type of a block.
type Kind byte

// The kinds of blocks.
const (
	KindContents  Kind = 1
	KindTenant    Kind = 2
	KindVersions  Kind = 3
	KindTenantEnd Kind = 4
	KindEnd       Kind = 5

	// A Reader checks the blocks of these kinds, but does not return them.
	kindPage    Kind = 6
	kindTrailer Kind = 7
)

func (k Kind) String() string {
	switch k {
	case KindContents:
		return "contents"
	case KindTenant:
		return "tenant"
	case KindVersions:
		return "versions"
	case KindTenantEnd:
		return "end of a tenant"
	case KindEnd:
		return "end"
	case kindPage:
		return "page of the index"
	case kindTrailer:
		return "trailer"
	}
	return fmt.Sprintf("kind %d", byte(k))
}

// ErrUnknownFormat means that the file comes from a newer release than this program, or from a build before 0.1.0.
var ErrUnknownFormat = errors.New("unknown format of backup")

// NotBackupError means that a file does not begin like a backup.
type NotBackupError struct {
	Empty      bool
	Compressed string // Compressed is "gzip" or "zstd" for a compressed file, and otherwise empty.
}

func (e *NotBackupError) Error() string {
	switch {
	case e.Empty:
		return "empty"
	case e.Compressed != "":
		return "not a backup but a file compressed with " + e.Compressed
	}
	return "not a backup"
}

// DamageError reports a damaged file. Data after Offset cannot be trusted.
type DamageError struct {
	Offset int64 // Offset is the byte position of the damaged block or header.
	Found  string
	Want   string
	// Short means that the file ends within the block, as after an interrupted backup.
	Short bool
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("damaged at offset %d: found %s, expected %s", e.Offset, e.Found, e.Want)
}

// Contents describes a backup.
type Contents struct {
	ID string `json:"id"`
	// CreatedAt is when the backup began, in Unix seconds by the cluster's clock.
	CreatedAt int64    `json:"created_at"`
	Version   string   `json:"version"` // Version is the coordinator's release.
	Only      string   `json:"only,omitempty"`
	Tenants   []string `json:"tenants"` // Tenants lists the tenant ids in file order.
	Nodes     []Node   `json:"nodes"`   // Nodes is informational; a restore ignores the list.
	// Cluster is the id of the cluster.
	Cluster string `json:"cluster,omitempty"`
	// DataLoss means that the versions were read without a quorum, so no incremental backup can build on this backup.
	DataLoss bool `json:"data_loss,omitempty"`
	// Moment is the time of the snapshot, in Unix milliseconds by the cluster's clock, and 0 in format 2.
	Moment int64 `json:"moment_ms,omitempty"`
	// Mark is unused, but the files of earlier releases have it. Format 3 has End.Mark instead.
	Mark []byte `json:"mark,omitempty"`
	// Previous is the backup that an incremental backup builds on, and nil for a full backup.
	Previous *Previous `json:"previous,omitempty"`
	// Partitioned is set if a tenant has a PartitionBy.
	Partitioned bool `json:"partitioned,omitempty"`
	// Sparse means that the backup also holds each tenant of the previous backup that is in neither Tenants nor
	// Deleted, with the same keys and settings.
	Sparse  bool     `json:"sparse,omitempty"`
	Deleted []string `json:"deleted,omitempty"`
	// Indexed means that each tenant's part can be read by itself; see Index. Tenants must then be sorted. Release
	// 0.4.0 cannot read such a file. The file's header stores this field.
	Indexed bool `json:"-"`
	// Definitions has the cluster's secondary indexes, oldest first, or those that apply to the tenant Only. An
	// incremental backup repeats them all. They need Indexed, and release 0.5.0 cannot read a file that has any.
	Definitions []coord.Index `json:"indexes,omitempty"`
	// Records is set since cluster version 8. The versions then include the records of explicit idempotency keys, and
	// the file has Revocations and the tenants' states. It needs Indexed, and release 0.7.0 cannot read such a file.
	Records bool `json:"records,omitempty"`
	// Revocations has those of all subjects, and of all tenants or the tenant Only. An incremental backup repeats them.
	Revocations []Revocation `json:"revocations,omitempty"`
}

// Revocation is a coord.Revocation as a backup stores it.
type Revocation struct {
	Subject string `json:"subject,omitempty"`
	Tenant  string `json:"tenant,omitempty"`
	Before  int64  `json:"before"`
}

// headerFormat returns the format in the header of a file with these contents. A new backup has formatRecords, and
// a reader takes any other number than this for damage.
func (c *Contents) headerFormat() uint32 {
	switch {
	case c.Records:
		return formatRecords
	case slices.ContainsFunc(c.Definitions, func(x coord.Index) bool { return x.Unique }):
		return formatUnique
	case len(c.Definitions) > 0:
		return formatDefinitions
	case c.Indexed:
		return formatIndexed
	// Only the files of earlier releases have no index.
	case c.Partitioned || c.Sparse:
		return formatPartitioned
	}
	return c.Format()
}

// Format returns the format of the blocks.
func (c *Contents) Format() uint32 {
	if c.Moment != 0 {
		return formatMoment
	}
	return formatQuorum
}

// Previous identifies the earlier backup that an incremental backup builds on.
type Previous struct {
	ID        string `json:"id"`
	CreatedAt int64  `json:"created_at"`
}

// Node is a storage node at the time of the backup.
type Node struct {
	ID           string `json:"id"`
	Host         string `json:"host"`
	Port         int32  `json:"port"`
	VirtualNodes int32  `json:"virtual_nodes"`
	Status       string `json:"status"`
}

// Tenant holds the settings of a tenant.
type Tenant struct {
	ID                string `json:"id"`
	ReplicationFactor int32  `json:"replication_factor"`
	CreatedAt         int64  `json:"created_at"` // CreatedAt is in Unix seconds.
	Limits            Limits `json:"limits"`
	Keyspace          string `json:"keyspace,omitempty"`
	// Whole means that an incremental backup has all keys of the tenant, so that earlier files do not count.
	Whole bool `json:"whole,omitempty"`
	// PartitionBy is "tag", "tenant", or empty for the rule "key". It decides the order of the tenant's keys.
	PartitionBy string `json:"partition_by,omitempty"`
	// Audit means that the tenant's log of writes is on. Releases before 0.5.0 refuse a file with this field.
	Audit bool `json:"audit,omitempty"`
	// Frozen means that the tenant took no writes at the backup's moment. It and the next fields need Contents.Records.
	Frozen bool `json:"frozen,omitempty"`
	Closed bool `json:"closed,omitempty"`
	// RecordsKeyspace is that of coord.RestoreState.
	RecordsKeyspace string `json:"records_keyspace,omitempty"`
	// Undone has the periods whose records describe writes that an undo has taken back. They have no Until.
	Undone coord.UndonePeriods `json:"undone,omitzero"`
}

// PartitionByOf returns a tenant's rule as in Tenant.PartitionBy.
func PartitionByOf(t *pb.GetTenantResponse) string {
	if t.GetPartitionBy() == ring.ByKey.String() {
		return ""
	}
	return t.GetPartitionBy()
}

// Same reports whether t and other are the same tenant, and not a deleted tenant and a successor with the
// same id. The argument may be nil.
func (t *Tenant) Same(other *Tenant) bool {
	return other != nil && t.ID == other.ID && t.CreatedAt == other.CreatedAt && t.Keyspace == other.Keyspace &&
		t.PartitionBy == other.PartitionBy
}

// Limits are a tenant's own rate limits and quota. The value 0 selects the configured default, and -1 means no limit.
type Limits struct {
	OperationsPerSecond int64 `json:"operations_per_second,omitempty"`
	BytesPerSecond      int64 `json:"bytes_per_second,omitempty"`
	Concurrency         int64 `json:"concurrency,omitempty"`
	StoredBytes         int64 `json:"stored_bytes,omitempty"`
}

// Versions is the payload of a block that holds a batch of a tenant's keys, each with one version.
type Versions struct {
	Token    string // Token is the opaque position at which the export resumes after this block.
	Versions []*Version
}

// Version is a version of a key. Head is the version's metadata, encoded by package headcodec.
type Version = pb.StoredVersion

// Weight returns the bytes of key and value.
func Weight(v *Version) int64 { return int64(len(v.Key) + len(v.Value)) }

// TenantEnd contains the totals of a tenant.
type TenantEnd struct {
	ID       string `json:"id"`
	Versions int64  `json:"versions"`
	Bytes    int64  `json:"bytes"` // Bytes is the total size of the tenant's keys and values in the backup.
	// Gone means that the tenant was deleted during the backup. A restore skips such a tenant.
	Gone bool `json:"gone,omitempty"`
	// Missing says why the tenant could not be read to the end. The versions of such a tenant must not be restored.
	Missing string `json:"missing,omitempty"`
}

// End contains the totals of a file.
type End struct {
	Blocks   int64  `json:"blocks"` // Blocks counts all blocks before the End block.
	Versions int64  `json:"versions"`
	Bytes    int64  `json:"bytes"`
	SHA256   string `json:"sha256"` // SHA256 is hexadecimal, and covers all bytes before the End block.
	// Mark is an opaque position from the coordinator. The next incremental backup exports the changes after Mark.
	Mark []byte `json:"mark,omitempty"`
	Root *root  `json:"index,omitempty"` // Root is nil if the file has no index.
	// IndexSHA256 is the hexadecimal checksum of the End block of a file with an index, and otherwise empty. Through
	// the index, it covers every part. The trailer stores this field.
	IndexSHA256 string `json:"-"`
}

func (e *End) String() string {
	return fmt.Sprintf("%d blocks, %d versions, %d bytes and the SHA-256 checksum %s",
		e.Blocks, e.Versions, e.Bytes, e.SHA256)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendVersions(dst []byte, v *Versions, format uint32) []byte {
	dst = protowire.AppendString(dst, v.Token)
	dst = binary.AppendUvarint(dst, uint64(len(v.Versions)))
	for _, one := range v.Versions {
		if one.Undecided && format == formatMoment {
			dst = append(dst, flagUndecided)
		} else if format == formatMoment {
			dst = append(dst, 0)
		}
		dst = protowire.AppendString(dst, one.Key)
		dst = protowire.AppendBytes(dst, one.Head)
		dst = protowire.AppendBytes(dst, one.Value)
	}
	return dst
}

// decodeVersions decodes the payload of a Versions block. The result aliases b.
func decodeVersions(b []byte, format uint32) (*Versions, error) {
	d := fields{rest: b}
	v := &Versions{Token: string(d.bytes("token", maxToken))}
	n, size := binary.Uvarint(d.rest)
	d.skip(size, n <= uint64(len(d.rest)-size), "number of versions") // Each version takes at least three bytes.
	for ; n > 0 && d.err == nil; n-- {
		undecided := format == formatMoment && d.flags() == flagUndecided
		one := &Version{
			Undecided: undecided, Key: string(d.bytes("key", keyname.MaxBytes)), Head: d.bytes("head", maxHead),
			Value: d.bytes("value", coord.MaxValueBytes),
		}
		if d.err != nil {
			break
		}
		head, rest, err := headcodec.DecodeHead(one.Head, nil)
		switch {
		case err != nil:
			return nil, fmt.Errorf("key %q: %w", one.Key, err)
		case len(rest) > 0:
			return nil, fmt.Errorf("key %q: %d unexpected bytes after its head", one.Key, len(rest))
		case head.Tombstone && len(one.Value) > 0:
			return nil, fmt.Errorf("key %q: a deletion with a value of %d bytes", one.Key, len(one.Value))
		case one.Key == "":
			return nil, errors.New("a version without a key")
		}
		v.Versions = append(v.Versions, one)
	}
	if d.err == nil && len(d.rest) > 0 {
		return nil, fmt.Errorf("%d unexpected bytes after the last version", len(d.rest))
	}
	return v, d.err
}

// fields decodes the fields of a payload. After the first error, the results are meaningless.
type fields struct {
	rest []byte
	err  error
}

// skip advances past a field of size bytes, or records an error if the size is not positive or the field is invalid.
func (d *fields) skip(size int, valid bool, field string) {
	if size > 0 && valid {
		d.rest = d.rest[size:]
	} else if d.err == nil {
		d.err = fmt.Errorf("invalid %s", field)
	}
}

func (d *fields) flags() uint64 {
	flags, size := binary.Uvarint(d.rest)
	d.skip(size, size == 1 && flags&^flagUndecided == 0, "flags")
	return flags
}

func (d *fields) bytes(field string, most int) []byte {
	b, size := protowire.ConsumeBytes(d.rest)
	d.skip(size, len(b) <= most, field)
	return slices.Clip(b)
}

// DefinitionOf returns a secondary index as a backup stores it.
func DefinitionOf(x interface {
	GetTenants() string
	GetPrefix() string
	GetFields() []string
	GetUnique() bool
}) coord.Index {
	return coord.Index{
		Tenants: coord.TenantPattern(x.GetTenants()), Prefix: x.GetPrefix(), Fields: x.GetFields(),
		Unique: x.GetUnique(),
	}
}

// LimitsOf returns a tenant's own limits as a backup stores them.
func LimitsOf(set *pb.TenantLimits) Limits {
	return Limits{
		OperationsPerSecond: set.GetOperationsPerSecond(), BytesPerSecond: set.GetBytesPerSecond(),
		Concurrency: set.GetConcurrency(), StoredBytes: set.GetStoredBytes(),
	}
}
