package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func head(timestamp int64, tombstone bool) []byte {
	return headcodec.AppendHead(nil, &coord.Head{
		Timestamp: timestamp,
		Writer:    coord.Writer{ID: "c1", Incarnation: 3},
		Clock:     coord.Clock{}.With("c1", 7, timestamp),
		Tombstone: tombstone,
	})
}

// step is a call of a Writer's method.
type step func(*Writer) error

func end(w *Writer) error { return w.End(nil) }

func written(t testing.TB, c *Contents, steps []step) []byte {
	t.Helper()
	var out bytes.Buffer
	w := must.Value(NewWriter(&out, c))(t)
	for _, s := range steps {
		must.Succeed(t, s(w))
	}
	return out.Bytes()
}

// example is a backup of three tenants. One of them is empty, and one was deleted.
func example() (*Contents, []step) {
	var steps []step
	add := func(s step) { steps = append(steps, s) }
	add(func(w *Writer) error {
		return w.Tenant(&Tenant{ID: "a", ReplicationFactor: 3, CreatedAt: 4, Limits: Limits{Concurrency: -1}})
	})
	for i := range 3 {
		v := &Versions{Token: fmt.Sprint("behind ", i)}
		for j := range 4 {
			one := &Version{
				Key:       fmt.Sprintf("%d/%d", i, j),
				Head:      head(int64(9+i+j), j == 1),
				Value:     bytes.Repeat([]byte{0, 0xff}, i*j),
				Undecided: j == 3,
			}
			if j == 1 {
				one.Value = nil
			}
			v.Versions = append(v.Versions, one)
		}
		if i == 2 {
			v.Token = ""
		}
		add(func(w *Writer) error { return w.Versions(v) })
	}
	add(func(w *Writer) error { return w.TenantEnd(false) })
	add(func(w *Writer) error { return w.Tenant(&Tenant{ID: "b", ReplicationFactor: 1}) })
	add(func(w *Writer) error { return w.Versions(&Versions{}) })
	add(func(w *Writer) error { return w.TenantEnd(false) })
	add(func(w *Writer) error { return w.Tenant(&Tenant{ID: "c"}) })
	add(func(w *Writer) error { return w.TenantEnd(true) })
	add(end)
	return &Contents{
		CreatedAt: 5,
		Moment:    5000,
		Version:   "v1",
		Tenants:   []string{"a", "b", "c"},
		Nodes:     []Node{{ID: "s1", Host: "h", Port: 7, VirtualNodes: 150, Status: "active"}},
	}, steps
}

func exampleFile(t testing.TB) []byte {
	c, steps := example()
	return written(t, c, steps)
}

// read reads a file to its end.
func read(file []byte) (blocks []*Block, err error) {
	r, err := NewReader(bytes.NewReader(file))
	for err == nil {
		var b *Block
		if b, err = r.Next(); err == nil {
			blocks = append(blocks, b)
		}
	}
	if err == io.EOF {
		err = nil
	}
	return blocks, err
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	file := exampleFile(t)
	blocks, err := read(file)
	if err != nil || len(blocks) != 12 {
		t.Fatalf("%d blocks, %v", len(blocks), err)
	}
	if c := blocks[0].Contents; c.Version != "v1" || c.Nodes[0].Port != 7 || len(c.Tenants) != 3 {
		t.Errorf("contents %+v", c)
	}
	if a := blocks[1].Tenant; a.ReplicationFactor != 3 || a.Limits.Concurrency != -1 {
		t.Errorf("tenant %+v", a)
	}
	got := blocks[4].Versions
	if got.Token != "" || len(got.Versions) != 4 {
		t.Fatalf("versions %+v", got)
	}
	want := &Version{
		Key:       "2/3",
		Head:      head(14, false),
		Value:     []byte{0, 255, 0, 255, 0, 255, 0, 255, 0, 255, 0, 255},
		Undecided: true,
	}
	if !reflect.DeepEqual(got.Versions[3], want) {
		t.Errorf("version %+v, want %+v", got.Versions[3], want)
	}
	if e := blocks[len(blocks)-1].End; e.Versions != 12 || e.Blocks != int64(len(blocks)-1) {
		t.Errorf("end %+v", e)
	}
	if e := blocks[len(blocks)-2].TenantEnd; !e.Gone || e.ID != "c" {
		t.Errorf("end of the tenant that is gone: %+v", e)
	}
}

// Each changed byte is detected, and the error names its block.
func TestEveryFlippedByteIsFound(t *testing.T) {
	file := exampleFile(t)
	blocks, err := read(file)
	if err != nil {
		t.Fatal(err)
	}
	for at := range file {
		for _, flip := range []byte{1, 0x80} {
			broken := bytes.Clone(file)
			broken[at] ^= flip
			block := int64(0)
			for _, b := range blocks {
				if b.Offset <= int64(at) {
					block = b.Offset
				}
			}
			_, err := read(broken)
			damage := (*DamageError)(nil)
			if !errors.As(err, &damage) || damage.Offset != block || damage.Found == "" || damage.Want == "" {
				t.Fatalf("byte %d changed by %#x: %v, want damage at offset %d", at, flip, err, block)
			}
		}
	}
}

func TestAFileThatIsCutIsNotWhole(t *testing.T) {
	file := exampleFile(t)
	for size := 1; size < len(file); size++ {
		_, err := read(file[:size])
		damage := (*DamageError)(nil)
		if !errors.As(err, &damage) || !damage.Short {
			t.Fatalf("cut after %d bytes: %v", size, err)
		}
	}
	_, err := read(append(bytes.Clone(file), 0))
	if err == nil || !strings.Contains(err.Error(), "expected the end of the file") {
		t.Errorf("with one more byte: %v", err)
	}
}

// Valid blocks in a wrong order are not a valid file.
func TestBlocksInAnotherOrderAreFound(t *testing.T) {
	file := exampleFile(t)
	blocks, err := read(file)
	if err != nil {
		t.Fatal(err)
	}
	at := func(i int) []byte {
		end := int64(len(file))
		if i+1 < len(blocks) {
			end = blocks[i+1].Offset
		}
		return file[blocks[i].Offset:end]
	}
	start := file[:blocks[0].Offset]
	splice := func(order ...int) []byte {
		out := bytes.Clone(start)
		for n, i := range order {
			block := bytes.Clone(at(i))
			binary.LittleEndian.PutUint64(block[8:], uint64(n)) // as a forger would
			binary.LittleEndian.PutUint32(block, crc32.Checksum(block[4:], castagnoli))
			out = append(out, block...)
		}
		return out
	}
	for name, order := range map[string][]int{
		"a block left out":           {0, 1, 2, 4, 5, 6, 7, 8, 9, 10, 11},
		"a block twice":              {0, 1, 2, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11},
		"two blocks exchanged":       {0, 1, 3, 2, 4, 5, 6, 7, 8, 9, 10, 11},
		"a tenant left out":          {0, 1, 2, 3, 4, 5, 9, 10, 11},
		"the last tenants left out":  {0, 1, 2, 3, 4, 5, 11},
		"no contents":                {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11},
		"contents twice":             {0, 0},
		"versions without a tenant":  {0, 2},
		"a tenant in another":        {0, 1, 6},
		"an end without a beginning": {0, 5},
		"an end in a tenant":         {0, 1, 11},
		"only an end":                {11},
	} {
		if _, err := read(splice(order...)); !errors.As(err, new(*DamageError)) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got := splice(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11); !bytes.Equal(got, file) {
		t.Error("the test does not put blocks together as they were")
	}
}

func TestUnknownFormatsAreRejected(t *testing.T) {
	for other, want := range map[uint32]string{
		1: "a build before 0.1.0", formatRecords + 1: "use the newer release",
	} {
		file := exampleFile(t)
		binary.LittleEndian.PutUint32(file[len(magic):], other)
		binary.LittleEndian.PutUint32(file[len(magic)+4:], crc32.Checksum(file[:len(magic)+4], castagnoli))
		if _, err := read(file); !errors.Is(err, ErrUnknownFormat) || !strings.Contains(err.Error(), want) {
			t.Errorf("format %d: %v", other, err)
		}
	}
	for text, want := range map[string]string{
		"": "empty", "-- PostgreSQL database dump": "not a backup", "x": "not a backup",
		"\x1f\x8b\b\b\x00\x00\x00\x00":     "not a backup but a file compressed with gzip",
		"\x28\xb5\x2f\xfd\x04\x00\x00\x00": "not a backup but a file compressed with zstd",
	} {
		if _, err := read([]byte(text)); !errors.As(err, new(*NotBackupError)) || err.Error() != want {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
	var out bytes.Buffer
	w, err := NewWriter(&out, &Contents{Tenants: []string{"a"}})
	if err == nil {
		err = w.object(KindTenant, map[string]any{"id": "a", "encryption": "aes"})
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := read(out.Bytes()); err == nil || !strings.Contains(err.Error(), `unknown field "encryption"`) {
		t.Errorf("an unknown field: %v", err)
	}
}

// A release that does not know a tenant's rule would merge the keys in the wrong order.
func TestUnknownPartitionRulesAreRejected(t *testing.T) {
	for _, moment := range []int64{0, 1} {
		file := written(t, &Contents{Tenants: []string{"t"}, Moment: moment, Partitioned: true}, []step{
			func(w *Writer) error { return w.Tenant(&Tenant{ID: "t", PartitionBy: "future"}) },
		})
		if format := file[len(magic)]; format != formatPartitioned {
			t.Errorf("the file has format %d", format)
		}
		if _, err := read(file); !errors.Is(err, ErrUnknownFormat) {
			t.Errorf("a file with an unknown rule: %v", err)
		}
	}
}

// Every input is either read or rejected. Data that was read is written in the
// same form again.
func FuzzReader(f *testing.F) {
	whole := exampleFile(f)
	f.Add(whole)
	f.Add(whole[:len(whole)/2])
	f.Add(indexedFile(f, "id", "v", "a", "b"))
	f.Fuzz(func(t *testing.T, file []byte) {
		_, _ = readParts(file, "", "a") // It must not panic.
		blocks, err := read(file)
		if err != nil {
			if len(blocks) > 0 && blocks[len(blocks)-1].Kind == KindEnd &&
				!strings.Contains(err.Error(), "the end of the file") {
				t.Errorf("after the end: %v", err)
			}
			return
		}
		for _, b := range blocks {
			if b.Versions == nil {
				continue
			}
			again, err := decodeVersions(appendVersions(nil, b.Versions, formatMoment), formatMoment)
			if err != nil || !reflect.DeepEqual(normal(again), normal(b.Versions)) {
				t.Errorf("%+v comes back as %+v, %v", b.Versions, again, err)
			}
		}
	})
}

// FuzzVersions is like FuzzReader, but without the checksums, which would reject most inputs.
func FuzzVersions(f *testing.F) {
	f.Add(appendVersions(nil, &Versions{
		Token:    "t",
		Versions: []*Version{{Key: "k", Head: head(4, false), Value: []byte("v")}, {Key: "d", Head: head(5, true)}},
	}, formatMoment))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, payload []byte) {
		v, err := decodeVersions(payload, formatMoment)
		if err != nil {
			v, err = decodeVersions(payload, formatQuorum)
		}
		if err != nil {
			return
		}
		for _, one := range v.Versions {
			h, _, err := headcodec.DecodeHead(one.Head, nil)
			if err != nil || one.Key == "" || len(one.Key) > coord.MaxKeyBytes ||
				len(one.Value) > coord.MaxValueBytes || (h.Tombstone && len(one.Value) > 0) {
				t.Errorf("%+v is taken for a version: %v", one, err)
			}
		}
		again, err := decodeVersions(appendVersions(nil, v, formatMoment), formatMoment)
		if err != nil || !reflect.DeepEqual(normal(again), normal(v)) {
			t.Errorf("%+v comes back as %+v, %v", v, again, err)
		}
	})
}

// normal replaces empty slices by nil.
func normal(v *Versions) *Versions {
	n := &Versions{Token: v.Token}
	for _, one := range v.Versions {
		n.Versions = append(n.Versions, &Version{
			Key: one.Key, Head: append([]byte(nil), one.Head...), Value: append([]byte(nil), one.Value...),
			Undecided: one.Undecided,
		})
	}
	return n
}
