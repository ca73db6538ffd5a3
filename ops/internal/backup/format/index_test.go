package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// indexedFile returns a file with an index, in which each tenant has two keys with a value.
func indexedFile(t testing.TB, id, value string, tenants ...string) []byte {
	var steps []step
	for _, tenant := range tenants {
		steps = append(steps, func(w *Writer) error {
			put := func(key string) error {
				v := &Version{Key: key, Head: head(1, false), Value: []byte(value)}
				return w.Versions(&Versions{Versions: []*Version{v}})
			}
			return errors.Join(w.Tenant(&Tenant{ID: tenant}), put(tenant+"1"), put(tenant+"2"), w.TenantEnd(false))
		})
	}
	return written(t, &Contents{ID: id, Moment: 1, Tenants: tenants, Indexed: true}, append(steps, end))
}

func rangesOf(file []byte) Ranges {
	return func(offset, size int64) (io.Reader, error) {
		return io.NewSectionReader(bytes.NewReader(file), offset, size), nil
	}
}

func selectIn(file []byte, checksum string, ids ...string) (*Selection, error) {
	index, err := ReadIndex(rangesOf(file), int64(len(file)), checksum)
	if err != nil {
		return nil, err
	}
	return index.Select(ids)
}

// entries returns the keys and values that come before the end or an error.
func entries(blocks Blocks) (text string, _ error) {
	for {
		block, err := blocks.Next()
		if err == io.EOF {
			return text, nil
		} else if err != nil {
			return text, err
		}
		if block.Kind == KindVersions {
			text += fmt.Sprintf("%s=%s ", block.Versions.Versions[0].Key, block.Versions.Versions[0].Value)
		}
	}
}

func readParts(file []byte, checksum string, ids ...string) (string, error) {
	s, err := selectIn(file, checksum, ids...)
	if err != nil {
		return "", err
	}
	return entries(s.Read(rangesOf(file)))
}

func indexChecksum(t testing.TB, file []byte) string {
	blocks := must.Value(read(file))(t)
	return blocks[len(blocks)-1].End.IndexSHA256
}

func TestIndexFindsEveryTenantAndNoOther(t *testing.T) {
	for _, count := range []int{0, 1, partsPerPage, partsPerPage + 1} {
		var asked, tenants []string
		want := ""
		for i := range count {
			id := fmt.Sprintf("t%03d", i)
			tenants = append(tenants, id)
			asked = append(asked, id, id+"absent")
			want += fmt.Sprintf("%s1=v %s2=v ", id, id)
		}
		file := indexedFile(t, "id", "v", tenants...)
		got, err := readParts(file, indexChecksum(t, file), slices.Concat([]string{"a"}, asked, []string{"z"})...)
		if err != nil || got != want {
			t.Errorf("%d tenants: %q, %v", count, got, err)
		}
	}
}

// A reader of the whole file finds each changed byte. A reader of one part finds exactly those that concern it.
func TestDamageConcernsOnlyItsPart(t *testing.T) {
	file := indexedFile(t, "id", "v", "a", "b", "c")
	checksum := indexChecksum(t, file)
	parts := must.Value(selectIn(file, checksum, "a", "b", "c"))(t).parts
	for at := range int64(len(file)) {
		broken := bytes.Clone(file)
		broken[at] ^= 1
		if _, err := read(broken); err == nil {
			t.Fatalf("byte %d has changed unnoticed", at)
		}

		got, err := readParts(broken, checksum, "b")
		part, _ := errors.AsType[*PartError](err)
		switch b := parts[1]; {
		case at >= b.Offset && at < b.Offset+b.Size:
			if part == nil || part.Tenant != "b" {
				t.Fatalf("byte %d of the part: %v", at, err)
			}
		case at >= parts[2].Offset+parts[2].Size:
			if !errors.As(err, new(*DamageError)) {
				t.Fatalf("byte %d of the index: %v", at, err)
			}
		case err != nil || got != "b1=v b2=v ":
			t.Fatalf("byte %d elsewhere: %q, %v", at, got, err)
		}
	}
}

func TestIndexedFileThatIsCutIsRefused(t *testing.T) {
	file := indexedFile(t, "id", "v", "a", "b")
	for size := range len(file) {
		_, wholeErr := read(file[:size])
		if _, err := readParts(file[:size], "", "a"); err == nil || wholeErr == nil {
			t.Fatalf("cut after %d bytes: %v and %v", size, err, wholeErr)
		}
	}
}

// The two files have the same layout, so each of the foreign blocks is valid where it lands.
func TestBlocksOfAnotherFileAreRefused(t *testing.T) {
	file := indexedFile(t, "id", "v", "a", "b")
	other := indexedFile(t, "ID", "w", "a", "b")
	checksum := indexChecksum(t, file)
	blocks := must.Value(read(file))(t)
	from := blocks[1].Offset
	for name, to := range map[string]int64{
		"one block": blocks[3].Offset, "the part": blocks[5].Offset, "parts and page": blocks[9].Offset,
		"parts and index": int64(len(file)),
	} {
		mixed := bytes.Clone(file)
		copy(mixed[from:to], other[from:to])
		for _, known := range []string{checksum, ""} {
			if got, err := readParts(mixed, known, "a"); !errors.As(err, new(*DamageError)) {
				t.Errorf("%s, with the checksum %q: %q, %v", name, known, got, err)
			}
		}
	}
}

func TestPartThatChangesAfterItsVerificationYieldsNothingNew(t *testing.T) {
	file := indexedFile(t, "id", "v", "a")
	s := must.Value(selectIn(file, "", "a"))(t)
	must.Value(entries(s.Read(rangesOf(file))))(t)
	got, err := entries(s.Read(rangesOf(indexedFile(t, "id", "w", "a"))))
	if got != "" || err == nil || !strings.Contains(err.Error(), "changed since it was verified") {
		t.Errorf("%q, %v", got, err)
	}
}

// Otherwise a backup could pass its check, and yet be useless for one tenant.
func TestReaderChecksTheIndex(t *testing.T) {
	for name, spoil := range map[string]func(*Writer){
		"a wrong part":   func(w *Writer) { w.parts[0].Offset++ },
		"a missing part": func(w *Writer) { w.parts = w.parts[:2] },
		"wrong contents": func(w *Writer) { w.contents.Sparse = true },
	} {
		c, steps := example()
		c.Indexed = true
		steps = slices.Insert(steps, len(steps)-1, func(w *Writer) error {
			spoil(w)
			return nil
		})
		if _, err := read(written(t, c, steps)); err == nil || !strings.Contains(err.Error(), "index") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTrailerThatPointsOutsideIsRefused(t *testing.T) {
	for _, offset := range []uint64{1 << 40, 1 << 63, 1<<64 - 1} {
		file := indexedFile(t, "id", "v", "a")
		trailer := file[len(file)-trailerBytes:]
		binary.LittleEndian.PutUint64(trailer[blockHeader:], offset)
		binary.LittleEndian.PutUint32(trailer, crc32.Checksum(trailer[4:], castagnoli))
		if _, err := readParts(file, "", "a"); !errors.As(err, new(*DamageError)) {
			t.Errorf("offset %d: %v", offset, err)
		}
	}
}
