package bulk

import (
	"bytes"
	"errors"
	"io"
	"math"
	"reflect"
	"testing"
)

func TestVersionsInTemporaryFiles(t *testing.T) {
	for _, want := range []version{
		{},
		{Tenant: "shop", Key: "ä\x00", Value: bytes.Repeat([]byte{0xff}, 30), Time: -1,
			Clock: clock{[]tick{{"a", math.MaxInt64}, {"", -2}}}},
		{Key: "gone", Deleted: true, Time: 1_700_000_000},
	} {
		p, err := newPartitions(0)
		if err != nil {
			t.Fatal(err)
		}
		defer p.close()
		var got []version
		collect := func(versions []version) error {
			got = append(got, versions...)
			return nil
		}
		if err := errors.Join(p.add(&want), p.each(collect)); err != nil || !reflect.DeepEqual(got, []version{want}) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
		file := p.parts[0].file
		size, err := file.Seek(0, io.SeekEnd)
		if err != nil {
			t.Fatal(err)
		}
		for n := size - int64(len("}\n")); n > 0; n-- {
			if err := errors.Join(file.Truncate(n), p.each(collect)); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("%d of the %d bytes of %+v: got %v, want an unexpected end", n, size, want, err)
			}
		}
	}
}
