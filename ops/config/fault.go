package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/pairdb/coordinator/backends/secret"
)

// Fault is a mistake in a configuration.
type Fault struct {
	Range   hcl.Range // Range is the position in the file, or zero for a mistake elsewhere, as in a flag.
	Setting string    // Setting locates a mistake that has no position in the file, such as "flag -listen".
	Summary string
	Detail  string // Detail is empty or consists of full sentences.
	Source  string // Source is the faulty line without secrets, and may be empty.
}

// String returns "FILE:LINE,COL-COL: SUMMARY; DETAIL", followed by the faulty line of the file.
func (f Fault) String() string {
	text := cmp.Or(f.Setting, f.Range.String()) + ": " + f.Summary
	if f.Detail != "" {
		text += "; " + f.Detail
	}
	if f.Source != "" {
		text += fmt.Sprintf("\n  %4d | %s", f.Range.Start.Line, f.Source)
	}
	return text
}

// Faults are all mistakes in a configuration. The mistakes in the file come first, ordered by position. A list
// that is returned as an error is never empty.
type Faults []Fault

func (fs Faults) Error() string {
	lines := make([]string, len(fs))
	for i, f := range fs {
		lines[i] = f.String()
	}
	return strings.Join(lines, "\n")
}

func (fs Faults) sort() {
	slices.SortStableFunc(fs, func(a, b Fault) int {
		if (a.Setting == "") != (b.Setting == "") {
			return cmp.Compare(a.Setting, b.Setting)
		}
		return cmp.Or(
			cmp.Compare(a.Range.Start.Line, b.Range.Start.Line),
			cmp.Compare(a.Range.Start.Column, b.Range.Start.Column),
			cmp.Compare(a.Setting, b.Setting),
			cmp.Compare(a.Summary, b.Summary),
		)
	})
}

// sourceText returns lines of a file with the secrets redacted.
type sourceText struct {
	src     []byte
	secrets []span
}

type span struct{ start, end int } // A span is a range of bytes that excludes end.

// secretName matches the names of attributes with passwords. Likely misspellings match too, because the line of an
// unknown attribute is also printed.
var secretName = regexp.MustCompile(`(?i)^(url|uri|dsn)$|pas+w|passwd|pwd|secret|credential|^headers?$`)

// newSourceText finds the values of all attributes whose names match secretName.
// The search works on tokens, because lines of files with syntax errors are printed, too.
func newSourceText(src []byte, filename string) sourceText {
	t := sourceText{src: src}
	tokens, _ := hclsyntax.LexConfig(src, filename, hcl.InitialPos)
	for i := 0; i+1 < len(tokens); i++ {
		if tokens[i].Type != hclsyntax.TokenIdent || tokens[i+1].Type != hclsyntax.TokenEqual ||
			!secretName.Match(tokens[i].Bytes) {
			continue
		}
		s := span{start: tokens[i+1].Range.End.Byte, end: len(src)}
		depth := 0
	value:
		for i += 2; i < len(tokens); i++ {
			switch tokens[i].Type {
			case hclsyntax.TokenOParen, hclsyntax.TokenOBrace, hclsyntax.TokenOBrack,
				hclsyntax.TokenTemplateInterp, hclsyntax.TokenTemplateControl:
				depth++
			case hclsyntax.TokenCParen, hclsyntax.TokenCBrace, hclsyntax.TokenCBrack, hclsyntax.TokenTemplateSeqEnd:
				depth--
			}
			ends := depth == 0 && (tokens[i].Type == hclsyntax.TokenNewline || tokens[i].Type == hclsyntax.TokenComment)
			if ends || depth < 0 {
				s.end = tokens[i].Range.Start.Byte
				break value
			}
		}
		t.secrets = append(t.secrets, s)
	}
	return t
}

// line returns the line on which r starts, without surrounding space.
func (t sourceText) line(r hcl.Range) string {
	at := min(max(r.Start.Byte, 0), len(t.src))
	start := strings.LastIndexByte(string(t.src[:at]), '\n') + 1
	end := len(t.src)
	if i := strings.IndexByte(string(t.src[at:]), '\n'); i >= 0 {
		end = at + i
	}
	var b strings.Builder
	next := start
	for _, s := range t.secrets {
		if s.end <= start || s.start >= end {
			continue
		}
		b.Write(t.src[next:max(s.start, start)])
		if s.start >= start {
			b.WriteByte(' ')
		}
		b.WriteString(secret.Redacted)
		b.WriteByte(' ')
		next = min(s.end, end)
	}
	b.Write(t.src[next:end])
	return strings.TrimSpace(b.String())
}
