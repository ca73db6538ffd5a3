package service

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"time"

	"github.com/pairdb/coordinator/ops/internal/ctxio"
)

// The journal removes these prefixes from a line, and takes them as its priority. Other lines have the priority info.
const (
	errorPrefix   = "<3>"
	warningPrefix = "<4>"
	debugPrefix   = "<7>"
)

// levelPattern finds the level at the beginning of a message: of a JSON log, of a text log, or of a command.
var levelPattern = regexp.MustCompile(`^(?:\{"@level":"(\w+)"|\d\S+ \[(\w+)\]|(warning|error): )`)

// Journal returns a writer that gives each message the priority of its level, or w itself if w does not lead to the
// journal. Each call of Write must have a whole message.
func Journal(w io.Writer) io.Writer {
	if !isJournal(w) {
		return w
	}
	return journal{w}
}

// printTimeout limits how long a stalled reader of the log can keep a failed process from ending.
const printTimeout = 5 * time.Second

// PrintError prints the error that ends the process. In the journal, all of its lines have the priority of an error.
func PrintError(w io.Writer, err error) {
	message := fmt.Appendln(nil, err)
	if isJournal(w) {
		message = prefixLines(errorPrefix, message)
	}
	_ = ctxio.WriteWithin(printTimeout, w, message) // There is no other place to report a failure.
}

type journal struct{ stream io.Writer }

func (j journal) Write(message []byte) (int, error) {
	prefix := priorityOf(message)
	if prefix == "" {
		return j.stream.Write(message)
	}
	if _, err := j.stream.Write(prefixLines(prefix, message)); err != nil {
		return 0, err
	}
	return len(message), nil
}

// priorityOf returns the prefix for the lines of a message, which is empty for the priority info.
func priorityOf(message []byte) string {
	groups := levelPattern.FindSubmatch(message)
	if groups == nil {
		return ""
	}
	level := bytes.Join(groups[1:], nil) // Only one group matches.
	switch string(bytes.ToLower(level)) {
	case "error":
		return errorPrefix
	case "warn", "warning":
		return warningPrefix
	case "debug", "trace":
		return debugPrefix
	}
	return ""
}

func prefixLines(prefix string, message []byte) (lines []byte) {
	for line := range bytes.Lines(message) {
		lines = append(lines, prefix...)
		lines = append(lines, line...)
	}
	return lines
}
