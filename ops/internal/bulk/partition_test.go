package bulk

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math"
	"reflect"
	"testing"
)

func TestVersionsInTemporaryFiles(t *testing.T) {
	for _, want := range []*version{
		{},
		{Tenant: "shop", Key: "\xff\x00", Value: bytes.Repeat([]byte{7}, 300), Time: -1, Clock: []tick{{"a", math.MaxInt64}, {"", -2}}},
		{Key: "gone", Deleted: true, Time: 1_700_000_000},
	} {
		encoded := appendVersion(nil, want)
		r := versionReader{in: bufio.NewReader(bytes.NewReader(encoded))}
		if got, err := r.next(); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
		if _, err := r.next(); !errors.Is(err, io.EOF) {
			t.Errorf("after %+v: got %v, want the end of the file", want, err)
		}
		for n := 1; n < len(encoded); n++ {
			r := versionReader{in: bufio.NewReader(bytes.NewReader(encoded[:n]))}
			if _, err := r.next(); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("%d of the %d bytes of %+v: got %v, want an unexpected end", n, len(encoded), want, err)
			}
		}
	}
}
