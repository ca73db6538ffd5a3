package client

import "regexp"

// wrapped is what gRPC writes around the reason why it has no connection.
var wrapped = regexp.MustCompile(`(?:last )?connection error: desc = "(?:transport: )?(?:Error while dialing: )?(.*?)"`)

// Cause returns the message of a gRPC status with only the reason of a connection that
// failed, such as "dial tcp 127.0.0.1:50051: connect: connection refused".
// It also shortens the error page of a proxy to its status.
func Cause(message string) string {
	if _, text, ok := proxyResponse(message); ok {
		return text
	}
	return wrapped.ReplaceAllString(message, "$1")
}
