package logging

import (
	"io"
	"log"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/grpclog"
)

// CaptureLibraries leads the messages of gRPC and of the standard logger into l. They would otherwise go straight to
// standard error, and could block a request. The call affects the whole process, and must precede any use of gRPC.
func (l *Log) CaptureLibraries() {
	writer := func(name string, level hclog.Level) io.Writer {
		return l.Named(name).StandardWriter(&hclog.StandardLoggerOptions{ForceLevel: level})
	}
	log.SetFlags(0)
	log.SetOutput(writer("library", hclog.Warn))

	chatter := io.Discard
	if l.IsTrace() {
		chatter = writer("grpc", hclog.Trace)
	}
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(chatter, io.Discard, writer("grpc", hclog.Error)))
}
