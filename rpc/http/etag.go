package http

import (
	"strings"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// quote returns the ETag of a version.
func quote(version string) string { return `"` + version + `"` }

// condition returns the preconditions of a request (RFC 9110, section 13.1).
func (a *Address) condition() (c entry.Condition, err error) {
	if c.OneOf, err = parseETags("If-Match", a.IfMatch, false); err == nil {
		c.NoneOf, err = parseETags("If-None-Match", a.IfNoneMatch, true)
	}
	return c, err
}

// parseETags returns the versions that a header lists, and nil for an absent header. Weak ETags count only if
// weak is set. An empty ETag is an error, because a script sends an empty ETag after a failed read.
func parseETags(header, text string, weak bool) (*entry.Versions, error) {
	switch text {
	case "":
		return nil, nil
	case "*":
		return &entry.Versions{All: true}, nil
	}
	const separators = ", \t"
	versions := new(entry.Versions)
	for rest := strings.TrimLeft(text, separators); ; {
		tag, isWeak := strings.CutPrefix(rest, "W/")
		tag, opened := strings.CutPrefix(tag, `"`)
		version, after, closed := strings.Cut(tag, `"`)
		after = strings.TrimLeft(after, " \t")
		if !opened || !closed || version == "" || (after != "" && after[0] != ',') {
			return nil, check.Invalid(`%s is %.80q, want * or a list of ETags: versions in quotes, none of them empty`,
				header, text)
		}
		if weak || !isWeak {
			versions.List = append(versions.List, version)
		}
		rest = strings.TrimLeft(after, separators)
		if rest == "" {
			return versions, nil
		}
	}
}
