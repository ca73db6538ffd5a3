package term

import (
	"bytes"
	"time"
)

// inUTC returns a text unchanged, unless it is a whole time of RFC 3339. That becomes UTC with nine decimals, so that
// equal instants are equal, and ":00Z" sorts before ":00.5Z".
func inUTC(text []byte) []byte {
	zone, ok := cutLocalTime(text)
	if !ok || !isZone(zone) {
		return text
	}
	instant, err := time.Parse(time.RFC3339Nano, string(text))
	instant = instant.UTC()
	if err != nil || instant.Year() < 0 || instant.Year() > 9999 {
		return text
	}
	return instant.AppendFormat(nil, "2006-01-02T15:04:05.000000000Z")
}

// cutLocalTime returns what follows a date and a time of day. The syntax is checked here because time.Parse accepts
// more than RFC 3339, and nodes would disagree if a release of Go changed what that is.
func cutLocalTime(text []byte) (zone []byte, ok bool) {
	const shape = "0000-00-00T00:00:00"
	if !beginsLike(text, shape) {
		return nil, false
	}
	zone = text[len(shape):]
	if beginsLike(zone, ".0") {
		zone = bytes.TrimLeft(zone[1:], "0123456789")
	}
	return zone, true
}

func isZone(zone []byte) bool {
	if len(zone) != len("+00:00") {
		return string(zone) == "Z"
	}
	isOffset := beginsLike(zone, "+00:00") || beginsLike(zone, "-00:00")
	return isOffset && string(zone[1:3]) < "24" && string(zone[4:]) < "60"
}

// beginsLike reports whether a text begins with a shape, in which 0 stands for any digit.
func beginsLike(text []byte, shape string) bool {
	if len(text) < len(shape) {
		return false
	}
	for i, b := range text[:len(shape)] {
		if '0' <= b && b <= '9' {
			b = '0'
		}
		if b != shape[i] {
			return false
		}
	}
	return true
}
