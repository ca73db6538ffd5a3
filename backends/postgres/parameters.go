package postgres

import (
	"net/url"
	"strings"
)

// The driver reads a URL by the rules of libpq, in which a comma separates servers, and a plus is no space. Package
// url would write another URL than it has read. So the functions here leave the text alone.

// query returns what follows the question mark of a URL.
func query(address string) (text string, found bool) {
	_, rest, _ := strings.Cut(address, "://")
	if i := strings.IndexAny(rest, "@/"); i >= 0 {
		rest = rest[i+1:] // A password may have a question mark.
	}
	_, text, found = strings.Cut(rest, "?")
	return text, found
}

// Parameters returns the parameters of a URL. Of repeated ones, the last counts. Malformed ones are left out.
func Parameters(address string) map[string]string {
	parameters := map[string]string{}
	text, _ := query(address)
	for pair := range strings.SplitSeq(text, "&") {
		name, escaped, paired := strings.Cut(pair, "=")
		if value, err := url.PathUnescape(escaped); paired && err == nil {
			parameters[name] = value
		}
	}
	return parameters
}

// WithParameter appends a parameter to a URL, unless the value is empty. It overrides what the URL has said before.
func WithParameter(address, name, value string) string {
	text, found := query(address)
	switch {
	case value == "":
		return address
	case !found:
		address += "?"
	case text != "" && !strings.HasSuffix(text, "&"):
		address += "&"
	}
	return address + name + "=" + strings.ReplaceAll(url.QueryEscape(value), "+", "%20")
}
