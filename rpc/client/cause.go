package client

import (
	"regexp"
	"strings"
)

// wrapped is what gRPC writes around the reason why it has no connection. Quotation
// marks within the reason are escaped.
var wrapped = regexp.MustCompile(`(?:last )?connection error: desc = "(?:transport: )?(?:Error while dialing: )?((?:[^"\\]|\\.)*)"`)

// Cause returns the message of a gRPC status with only the reason of a connection that
// failed, such as "dial tcp 127.0.0.1:50051: connect: connection refused".
// It also shortens the error page of a proxy to its status.
func Cause(message string) string {
	if _, text, ok := proxyResponse(message); ok {
		return text
	}
	return wrapped.ReplaceAllStringFunc(message, func(match string) string {
		return strings.ReplaceAll(wrapped.FindStringSubmatch(match)[1], `\"`, `"`)
	})
}
