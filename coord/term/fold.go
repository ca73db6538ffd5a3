package term

import (
	"bytes"
	"slices"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/unicode/rangetable"

	"github.com/pairdb/coordinator/coord"
)

// foldedUnicode is the version whose characters are folded. Unicode never changes how an assigned character is
// normalized or folded, but each release of Go knows more characters, and all nodes must make the same terms.
const foldedUnicode = "15.0.0"

// appendFolded appends the form in which valid UTF-8 is compared without its case. That is Unicode's canonical caseless
// match (section 3.13 of the standard), composed again so that "é" does not begin with "e".
//
// Unicode folds İ to an i with a further dot, which nobody types. From coord.TermFormat3 on, that dot is left out.
func appendFolded(dst, text []byte, format coord.TermFormat) []byte {
	if !slices.ContainsFunc(text, func(b byte) bool { return b >= utf8.RuneSelf }) {
		return appendShifted(dst, text, 'A', 'a')
	}

	assigned := rangetable.Assigned(foldedUnicode)
	isUnassigned := func(r rune) bool { return !unicode.Is(assigned, r) }
	for len(text) > 0 {
		end := bytes.IndexFunc(text, isUnassigned)
		if end < 0 {
			end = len(text)
		}
		if end > 0 {
			folded := cases.Fold().Bytes(norm.NFD.Bytes(text[:end]))
			if format >= coord.TermFormat3 {
				folded = bytes.ReplaceAll(folded, []byte("i\u0307"), []byte("i"))
			}
			dst = append(dst, norm.NFC.Bytes(bytes.Map(foldCherokee, folded))...)
		}
		_, size := utf8.DecodeRune(text[end:])
		dst = append(dst, text[end:end+size]...)
		text = text[end+size:]
	}
	return dst
}

// foldCherokee returns the capital of a small Cherokee letter, as Unicode's folding does. cases.Fold swaps the two.
func foldCherokee(r rune) rune {
	switch {
	case 0xAB70 <= r && r <= 0xABBF:
		return r - 0xAB70 + 0x13A0
	case 0x13F8 <= r && r <= 0x13FD:
		return r - 0x13F8 + 0x13F0
	}
	return r
}

// appendShifted appends a text whose ASCII letters of one case have the other. Each case is named by its first letter.
func appendShifted(dst, text []byte, from, to byte) []byte {
	const letters = 26
	dst = slices.Grow(dst, len(text))
	for _, b := range text {
		if b-from < letters {
			b = b - from + to
		}
		dst = append(dst, b)
	}
	return dst
}
