package undo

import (
	"bufio"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/pairdb/coordinator/ops/internal/backup/tempfile"
)

// scratch is a growing list in a temporary file. An item's position is the size of the list before the item was added.
// Each item is encrypted with a key that exists only in memory, so that the values of an encrypted backup never reach
// a disk in plain text.
type scratch[T any] struct {
	file   *os.File
	writer *bufio.Writer
	cipher cipher.AEAD
	size   int64 // size is in bytes.
}

func newScratch[T any]() (*scratch[T], error) {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // Read never fails.
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}

	s := new(scratch[T])
	if s.cipher, err = cipher.NewGCMWithRandomNonce(block); err != nil {
		return nil, err
	}
	if s.file, err = tempfile.Create(); err != nil {
		return nil, tempfile.WithAdvice(err)
	}
	s.writer = bufio.NewWriter(s.file)
	return s, nil
}

func (s *scratch[T]) add(item T) error {
	plain, err := json.Marshal(item)
	if err != nil {
		return err
	}
	length := binary.LittleEndian.AppendUint32(nil, uint32(len(plain)+s.cipher.Overhead()))
	n, err := s.writer.Write(s.cipher.Seal(length, nil, plain, nil))
	s.size += int64(n)
	return tempfile.WithAdvice(err)
}

// at returns the item at a position.
func (s *scratch[T]) at(position int64) (item T, err error) {
	if err := s.writer.Flush(); err != nil {
		return item, tempfile.WithAdvice(err)
	}
	return s.read(io.NewSectionReader(s.file, position, s.size-position))
}

// each visits in order the items from the position start up to the position end.
func (s *scratch[T]) each(start, end int64, visit func(T) error) error {
	if err := s.writer.Flush(); err != nil {
		return tempfile.WithAdvice(err)
	}
	for r := bufio.NewReader(io.NewSectionReader(s.file, start, end-start)); ; {
		if _, err := r.Peek(1); err == io.EOF {
			return nil
		}
		item, err := s.read(r)
		if err != nil {
			return err
		}
		if err := visit(item); err != nil {
			return err
		}
	}
}

func (s *scratch[T]) read(r io.Reader) (item T, err error) {
	var length uint32
	if err := binary.Read(r, binary.LittleEndian, &length); err != nil {
		return item, tempfile.WithAdvice(err)
	}
	sealed := make([]byte, min(int64(length), s.size))
	if _, err := io.ReadFull(r, sealed); err != nil {
		return item, tempfile.WithAdvice(err)
	}

	plain, err := s.cipher.Open(sealed[:0], nil, sealed, nil)
	if err != nil {
		return item, tempfile.WithAdvice(fmt.Errorf("a temporary file is damaged: %w", err))
	}
	err = json.Unmarshal(plain, &item)
	return item, err
}

// close releases the file, unless s is nil.
func (s *scratch[T]) close() {
	if s != nil {
		_ = s.file.Close() // Nobody needs the file any more.
	}
}
