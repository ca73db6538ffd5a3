package objectstore

import (
	"errors"
	"io"
	"testing"
	"time"
)

func TestMistypedBucketIsNoDirectory(t *testing.T) {
	for _, location := range []string{"s3:/backups/p/", "s3:backups/p/", "S3:backups", "gs://backups/"} {
		if _, err := Open(t.Context(), location, time.Second); err == nil || !IsLocation(location) {
			t.Errorf("%s passes for a local path", location)
		}
	}
}

func TestFailedPutLeavesNothing(t *testing.T) {
	store := directory(t.TempDir())
	err := store.Put(t.Context(), "a", func(w io.Writer) error {
		io.WriteString(w, "half")
		return io.ErrUnexpectedEOF
	})
	if left, _ := store.List(t.Context()); !errors.Is(err, io.ErrUnexpectedEOF) || len(left) > 0 {
		t.Errorf("%v; left: %v", err, left)
	}
}

func TestPartsFitS3(t *testing.T) {
	total := int64(0)
	for n := range 10_000 {
		total += int64(partSize(n))
	}
	if total < 2000<<30 || partSize(9999) > 1<<30 {
		t.Errorf("%d bytes in all, %d in the last part", total, partSize(9999))
	}
}
