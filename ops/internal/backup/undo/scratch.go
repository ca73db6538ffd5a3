package undo

import (
	"encoding/json"
	"errors"
	"io"
	"math"
	"os"

	"filippo.io/age"

	"github.com/pairdb/coordinator/ops/internal/backup/tempfile"
)

// scratch is a list in a temporary file, which is first written and then read. The file is encrypted with a key that
// exists only in memory, so that the values of an encrypted backup never reach a disk in plain text.
type scratch[T any] struct {
	file    *os.File
	key     *age.X25519Identity
	writer  io.WriteCloser // writer is nil once the list is complete.
	encoder *json.Encoder
}

func newScratch[T any]() (s *scratch[T], err error) {
	s = new(scratch[T])
	if s.key, err = age.GenerateX25519Identity(); err != nil {
		return nil, err
	}
	if s.file, err = tempfile.Create(); err != nil {
		return nil, tempfile.WithAdvice(err)
	}
	if s.writer, err = age.Encrypt(s.file, s.key.Recipient()); err != nil {
		return nil, errors.Join(tempfile.WithAdvice(err), s.file.Close())
	}
	s.encoder = json.NewEncoder(s.writer)
	return s, nil
}

func (s *scratch[T]) add(item T) error { return tempfile.WithAdvice(s.encoder.Encode(item)) }

// each completes the list, and visits its items in order. It may be called again.
func (s *scratch[T]) each(visit func(T) error) error {
	if s.writer != nil {
		if err := s.writer.Close(); err != nil {
			return tempfile.WithAdvice(err)
		}
		s.writer = nil
	}

	plain, err := age.Decrypt(io.NewSectionReader(s.file, 0, math.MaxInt64), s.key)
	if err != nil {
		return tempfile.WithAdvice(err)
	}
	for decoder := json.NewDecoder(plain); ; {
		var item T
		err := decoder.Decode(&item)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return tempfile.WithAdvice(err)
		}
		if err := visit(item); err != nil {
			return err
		}
	}
}

func (s *scratch[T]) close() {
	_ = s.file.Close() // Nobody needs the file any more.
}
