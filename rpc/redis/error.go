package redis

import (
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

var (
	errNoDatabase = check.Invalid("the last SELECT has failed, want one that succeeds before commands on keys")
	errNoTenant   = check.Invalid("the last AUTH has failed, want one that succeeds before commands on keys")
	errAfterFlush = check.Invalid(
		"FLUSHDB and FLUSHALL run after their MULTI block, want no command on keys behind them")
	errAfterListing = check.Invalid(
		"KEYS, SCAN, DBSIZE and RANDOMKEY run after their MULTI block, want no write behind them")
)

// rejection returns the reply to a failed command. The error code never makes a client retry, because a client
// would repeat the whole pipeline, whose other commands may have taken effect.
func rejection(f *entry.Failure) resp.Reply {
	switch f.Reason {
	case "UNAUTHENTICATED":
		return failure("NOAUTH", f)
	case "FORBIDDEN":
		return failure("NOPERM", f)
	}
	return failure("ERR", f)
}

// postponement returns the reply to a command while the coordinator starts or stops. Clients may
// safely retry, because the rest of the pipeline is rejected, too.
func postponement(f *entry.Failure) resp.Reply {
	if f.Reason == "STARTING" {
		return failure("LOADING", f)
	}
	return failure("TRYAGAIN", f)
}

func failure(word string, f *entry.Failure) resp.Reply {
	text := f.Reason + ": " + f.Message
	if f.Reason == "INVALID_REQUEST" {
		text = f.Message
	}
	if f.Outcome != "" {
		text += " (" + f.Outcome + ")"
	}
	return resp.Error(word + " " + text)
}
