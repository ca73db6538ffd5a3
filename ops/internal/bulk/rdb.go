package bulk

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"math/bits"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// These RDB opcodes introduce metadata. Any other byte is the type of a key's value.
const (
	rdbSlot      = 244
	rdbFunction  = 245
	rdbModuleAux = 247
	rdbIdle      = 248
	rdbFrequency = 249
	rdbAux       = 250
	rdbSizes     = 251
	rdbExpiryMs  = 252
	rdbExpiry    = 253
	rdbDatabase  = 254
	rdbEnd       = 255
)

// maxAuxBytes is the size limit of the auxiliary RDB fields that are examined. Longer fields are skipped.
const maxAuxBytes = 64

// appendOnlyAdvice tells the user how to import a Redis append-only file, which cannot be read directly.
const appendOnlyAdvice = "start a server with the append-only files, and import from the server"

var errAppendOnly = errors.New("this is the base of an append-only file, without the changes since its last rewrite; " +
	appendOnlyAdvice)

// clusterFile is the warning for an RDB file from a Redis Cluster node. Such a file names only the slots
// that have keys, and so does not tell whether there are other nodes.
const clusterFile = "the file is of one node of a cluster; import the files of all primaries, or the running cluster"

// ReadRDB passes the strings and collections of an RDB file to a sink. A non-nil onlyDB selects one
// database. The files of Redis up to 8.8, Valkey up to 9.1 and KeyDB are supported. In a file of a later release,
// ReadRDB fails at the first unknown type, after passing on the earlier entries.
//
// An RDB file has only one checksum, at the end. So a wrong checksum is found after all entries
// have been passed on, and any entry may be wrong.
func ReadRDB(r io.Reader, onlyDB *int, to RedisSink) error {
	f := &rdbFile{r: bufio.NewReaderSize(r, 64<<10), sum: ^uint64(0)}
	if err := f.header(); err != nil {
		return err
	}
	database := uint64(0)
	expires := int64(0)
	for f.err == nil {
		switch op := f.byte(); op {
		case rdbDatabase:
			database = f.length()
		case rdbExpiryMs:
			expires = int64(f.unsigned(8))
		case rdbExpiry:
			expires = int64(int32(f.unsigned(4))) * 1000
		case rdbAux: // KeyDB also puts auxiliary fields between an expiry and the key.
			if err := f.aux(to); err != nil {
				return err
			}
		case rdbSizes:
			f.skipAs("ll")
		case rdbSlot:
			f.skipAs("lll")
			to.Warn(clusterFile)
		case rdbIdle:
			f.skipAs("l")
		case rdbFrequency:
			f.byte()
		case rdbFunction:
			f.skipAs("t")
		case rdbModuleAux:
			f.skipAs("m")
		case rdbEnd:
			return f.end()
		default:
			if err := f.entry(op, expires, database, onlyDB, to); err != nil {
				return err
			}
			expires = 0
		}
	}
	return f.failure()
}

// rdbFile reads the elements of an RDB file. After an error, all reads return zero values.
type rdbFile struct {
	r         *bufio.Reader
	name      string // name is the file's signature, such as REDIS0012.
	version   int
	bytesRead int64
	sum       uint64 // sum is the inverted CRC-64 of the bytes read.
	err       error
}

func (f *rdbFile) header() error {
	var b [9]byte
	f.read(b[:])
	f.name = string(b[:])
	digits, ok := strings.CutPrefix(f.name, "REDIS")
	if !ok {
		digits, ok = strings.CutPrefix(f.name, "VALKEY")
	}
	if b[0] == '*' || b[0] == '#' || strings.HasPrefix(f.name, "file ") {
		return errors.New("this is not an RDB file; if it is an append-only file or its manifest, " + appendOnlyAdvice)
	}
	var err error
	if f.version, err = strconv.Atoi(digits); !ok || err != nil {
		return errors.New("this is not an RDB file: it begins with neither REDIS nor VALKEY and a version")
	}
	return nil
}

// aux reads an auxiliary field.
func (f *rdbFile) aux(to RedisSink) error {
	// A name or value longer than maxAuxBytes is skipped, because the import needs no such field.
	name, _ := f.text(maxAuxBytes)
	value, _ := f.text(maxAuxBytes)
	switch string(name) {
	case "aof-base", "aof-preamble":
		// These fields mark a snapshot that begins an append-only file (aof-base since Redis 7).
		if string(value) == "1" {
			return to.Incomplete(errAppendOnly)
		}
	case "keydb-subexpire-key": // KeyDB writes this field after a collection with expiring members.
		to.Warn("some members have an expiry of their own, which is not imported")
	case "slot-info":
		to.Warn(clusterFile)
	}
	return nil
}

// entry reads a key and a value. With a non-nil onlyDB, entries of all other databases are skipped.
func (f *rdbFile) entry(kind byte, expires int64, database uint64, onlyDB *int, to Sink) error {
	begin := f.bytesRead - 1
	layout := f.layout(kind)
	if layout.name == "" {
		return fmt.Errorf("the entry at byte %d has type %d, which is unknown in a file of version %s: "+
			"import from the running server instead",
			begin, kind, f.name)
	}
	key, problem := f.text(coord.MaxKeyBytes)
	e := Entry{Key: string(key), Expires: expires}
	where := fmt.Sprintf("key %q", key)
	if problem != nil {
		where = fmt.Sprintf("the key at byte %d", begin)
		problem = fmt.Errorf("key: %w", problem)
	}
	var wanted bool
	e.DB, wanted = targetDatabase(database, onlyDB)
	t, isCollection := collectionNamed(layout.name)
	supported := kind == 0 || isCollection
	members := &builder{kind: t}
	switch {
	case !wanted || !supported || problem != nil:
		f.skipAs(layout.elements)
	case isCollection:
		f.readAs(layout.elements, members)
	default:
		e.Value, problem = f.text(coord.MaxValueBytes)
	}
	switch {
	case f.err != nil:
	case !wanted:
		to.Skipped(fmt.Sprintf("key of database %d", database), e.Key, 1)
	case !supported:
		to.Skipped(layout.name, e.Key, 1)
	case problem != nil:
		to.Damaged(where, problem)
	case isCollection:
		return members.pass(e, to)
	default:
		return to.Add(e)
	}
	return f.failure()
}

// end verifies the checksum at the end of the file. A stored checksum of 0 means that checksums were disabled.
func (f *rdbFile) end() error {
	if f.version < 5 {
		return f.failure()
	}
	want := ^f.sum
	if got := f.unsigned(8); f.err == nil && got != 0 && got != want {
		return errors.New("the file is damaged: its checksum is wrong, so any of its values may be wrong")
	}
	return f.failure()
}

func (f *rdbFile) failure() error {
	if f.err == nil {
		return nil
	}
	return fmt.Errorf("the file is damaged at byte %d, and cannot be read from there on: %w", f.bytesRead, f.err)
}

var rdbPolynomial = crc64.MakeTable(0x95ac9329ac4bc9b5)

func (f *rdbFile) read(b []byte) {
	if f.err != nil {
		clear(b)
		return
	}
	n, err := io.ReadFull(f.r, b)
	f.bytesRead += int64(n)
	f.sum = crc64.Update(f.sum, rdbPolynomial, b[:n])
	if err != nil {
		clear(b)
		f.err = err
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			f.err = errors.New("it ends too early")
		}
	}
}

func (f *rdbFile) byte() byte { return byte(f.unsigned(1)) }

// unsigned reads a little-endian number of at most 8 bytes.
func (f *rdbFile) unsigned(width uint64) uint64 {
	var b [8]byte
	f.read(b[:width])
	return binary.LittleEndian.Uint64(b[:])
}

// length reads a number in RDB's length encoding.
func (f *rdbFile) length() uint64 {
	n, encoded := f.size()
	if encoded && f.err == nil {
		f.err = errors.New("a number is expected")
	}
	return n
}

// size reads a number in RDB's length encoding. If encoded is set, n names the special encoding of the next string.
func (f *rdbFile) size() (n uint64, encoded bool) {
	switch first := f.unsigned(1); {
	case first < 0x40:
		return first, false
	case first < 0x80:
		return first&0x3f<<8 | f.unsigned(1), false
	case first == 0x80:
		return bits.ReverseBytes64(f.unsigned(4)) >> 32, false
	case first == 0x81:
		return bits.ReverseBytes64(f.unsigned(8)), false
	case first >= 0xc0:
		return first & 0x3f, true
	default:
		f.err = fmt.Errorf("a length begins with %#x", first)
		return 0, false
	}
}
