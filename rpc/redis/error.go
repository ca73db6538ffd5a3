package redis

import (
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// rejection is the reply to an operation that failed. Redis clients decide by the first word
// whether they try again by themselves.
func rejection(f *entry.Failure) resp.Reply {
	word, text := "ERR", f.Reason+": "+f.Message
	switch f.Reason {
	case "UNAUTHENTICATED":
		word = "NOAUTH"
	case "FORBIDDEN":
		word = "NOPERM"
	case "STARTING":
		word = "LOADING"
	case "OVERLOADED", "RATE_LIMIT_EXCEEDED", "CONTENTION", "SHUTTING_DOWN":
		word = "TRYAGAIN"
	case "INVALID_REQUEST":
		text = f.Message
	}
	if f.Outcome != "" {
		text += " (" + f.Outcome + ")"
	}
	return resp.Error(word + " " + text)
}
