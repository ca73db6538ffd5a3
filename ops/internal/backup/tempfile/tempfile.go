// Package tempfile creates temporary files that have no name, so that no crash leaves a copy of a backup behind.
//
// The command "go test ./ops/internal/backup/undo" tests this package.
package tempfile

import (
	"errors"
	"fmt"
	"os"
)

// Create returns a temporary file that disappears when the process ends, even after a crash.
func Create() (*os.File, error) {
	f, err := os.CreateTemp("", "pairdb-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// WithAdvice adds advice to the error of a temporary file, unless the error is nil.
func WithAdvice(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w (the directory for temporary files is %s; $TMPDIR changes it)", err, os.TempDir())
}
