package bulk

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
)

// maxStoredBytes limits an entry in a data file of the earlier PairDB. The largest value takes 14 MiB in base64.
const maxStoredBytes = 64 << 20

// checksumField begins the last field of a log line. No JSON string contains this text, because JSON escapes quotes.
const checksumField = `,"Checksum":`

var errChecksum = errors.New("its checksum is wrong")

// readLog reads a commit log, which has a JSON object in each line.
func (p *PairDB) readLog(ctx context.Context, f *os.File) error {
	lines := bufio.NewScanner(f)
	lines.Buffer(make([]byte, 64<<10), maxStoredBytes)
	number := 0
	where := func() string { return fmt.Sprintf("%s, line %d", f.Name(), number) }
	var damage error // damage says why the line read last could not be decoded, or is nil.
	for lines.Scan() {
		if damage != nil {
			p.to.Damaged(where(), damage)
		}
		number++
		p.Read.Add(int64(len(lines.Bytes())) + 1)
		var v *version
		v, damage = decodeLogged(lines.Bytes())
		if damage != nil {
			continue
		}
		if err := cmp.Or(p.add(v), ctx.Err()); err != nil {
			return err
		}
	}
	if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		number++
		damage = fmt.Errorf("it is longer than %d bytes, and the rest of the file is skipped", maxStoredBytes)
	} else if err != nil {
		return err
	}
	if damage == nil {
		return nil
	}
	if cut, err := cutOff(f); err != nil {
		return err
	} else if cut {
		p.to.Skipped("unfinished write", where(), 1)
	} else {
		p.to.Damaged(where(), damage)
	}
	return nil
}

// cutOff reports whether a file lacks the final newline, as after a crash.
func cutOff(f *os.File) (bool, error) {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return false, err
	}
	last := make([]byte, 1)
	_, err = f.ReadAt(last, size-1)
	return last[0] != '\n', err
}

func decodeLogged(line []byte) (*version, error) {
	var logged struct {
		version
		OperationType string
		Checksum      uint32
	}
	if err := json.Unmarshal(line, &logged); err != nil {
		return nil, err
	}
	// The checksum covers the line with the field Checksum set to 0.
	begin, _, _ := bytes.Cut(line, []byte(checksumField))
	sum := crc32.ChecksumIEEE(begin)
	if crc32.Update(sum, crc32.IEEETable, []byte(checksumField+"0}")) != logged.Checksum {
		return nil, errChecksum
	}
	logged.Deleted = logged.OperationType == "delete"
	return &logged.version, nil
}
