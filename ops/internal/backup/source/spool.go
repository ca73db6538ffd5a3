package source

import (
	"fmt"
	"io"
	"os"

	"github.com/pairdb/coordinator/ops/internal/backup/tempfile"
	"github.com/pairdb/coordinator/ops/internal/human"
)

// maxSpool limits the temporary copy of standard input, in bytes.
const maxSpool = 64 << 30

// open opens a backup that is read twice: from input for verification, and then from f. Standard input can be read
// only once, so reading input copies the input to the temporary file f. Copying stops if the verification fails.
func open(path string, stdin io.Reader) (f *os.File, input io.Reader, err error) {
	if path != "-" {
		f, err = os.Open(path)
		return f, f, err
	}
	if f, err = tempfile.Create(); err != nil {
		return nil, nil, fmt.Errorf("copy standard input: %w", err)
	}
	return f, io.TeeReader(stdin, &spool{f, maxSpool}), nil
}

// spool writes a limited number of bytes to a file.
type spool struct {
	f    *os.File
	room int64
}

func (s *spool) Write(b []byte) (int, error) {
	s.room -= int64(len(b))
	if s.room < 0 {
		return 0, fmt.Errorf("standard input has more than %s; write it to a file and restore that",
			human.Size(maxSpool))
	}
	n, err := s.f.Write(b)
	return n, tempfile.WithAdvice(err)
}
