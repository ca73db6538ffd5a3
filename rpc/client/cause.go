package client

import (
	"regexp"
	"strings"
)

// wrapped matches the text that gRPC puts around the cause of a failed connection. The cause has escaped quotes.
var wrapped = regexp.MustCompile(
	`(?:last )?connection error: desc = "(?:transport: )?(?:Error while dialing: )?((?:[^"\\]|\\.)*)"`)

// Cause shortens the message of a gRPC status to the reason why a connection failed, such as
// "dial tcp 127.0.0.1:50051: connect: connection refused". The error page of a proxy is shortened to the HTTP status.
func Cause(message string) string {
	if _, text, ok := proxyResponse(message); ok {
		return text
	}
	return wrapped.ReplaceAllStringFunc(message, func(match string) string {
		return strings.ReplaceAll(wrapped.FindStringSubmatch(match)[1], `\"`, `"`)
	})
}
