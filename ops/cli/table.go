package cli

import (
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mitchellh/go-wordwrap"

	"github.com/pairdb/coordinator/ops/internal/human"
)

// colours is a terminal on which tables may use colours.
type colours struct{ io.Writer }

// stateColours are the colours of words in columns that show a state.
var stateColours = map[string]string{
	"active": green, "yes": green, "completed": green, "preferred": green,
	"inactive": yellow, "draining": yellow, "pending": yellow, "in_progress": yellow, "slow": yellow,
	"no": red, "failed": red, "down": red,
}

const green, yellow, red, plain = "\x1b[32m", "\x1b[33m", "\x1b[31m", "\x1b[0m"

// table prints rows in columns. The first row is the header.
func table(w io.Writer, rows [][]string) error {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i := range row {
			row[i] = human.OneLine(row[i]) // errors may contain newlines
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i]))
		}
	}
	_, coloured := w.(colours)
	var b strings.Builder
	for _, row := range rows {
		for i, cell := range row {
			gap := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+2)
			if i == len(row)-1 {
				gap = "\n"
			}
			if code := stateColours[cell]; coloured && code != "" && isState(rows[0][i]) {
				cell = code + cell + plain
			}
			b.WriteString(cell + gap)
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func isState(header string) bool { return header == "STATUS" || header == "UP" || header == "STANDING" }

// properties prints names and values below each other.
func properties(w io.Writer, pairs ...string) error {
	var rows [][]string
	for i := 0; i < len(pairs); i += 2 {
		rows = append(rows, pairs[i:i+2])
	}
	return table(w, rows)
}

// paragraphs prints an empty line and texts that are as wide as the screen.
func paragraphs(w io.Writer, texts ...string) error {
	var b strings.Builder
	for i, text := range texts {
		if i == 0 {
			b.WriteByte('\n')
		}
		b.WriteString(wordwrap.WrapString(human.OneLine(text), human.ScreenWidth) + "\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// age formats the time since Unix seconds, such as 5m or 3d.
func age(unix int64) string {
	d := time.Since(time.Unix(unix, 0))
	switch {
	case unix == 0:
		return "-"
	case d < time.Minute:
		return fmt.Sprintf("%.0fs", max(d.Seconds(), 0))
	case d < time.Hour:
		return fmt.Sprintf("%.0fm", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0fh", d.Hours())
	}
	return fmt.Sprintf("%.0fd", d.Hours()/24)
}
