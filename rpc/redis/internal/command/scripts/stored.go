package scripts

import (
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/entry/scriptstore"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script"
)

// Store accesses a tenant's stored scripts (see scriptstore.Store). The reply of a method is an error, or nil.
type Store interface {
	Scripts(digit byte) ([]scriptstore.Script, *resp.Reply)
	AddScript(digit byte, s scriptstore.Script, timeout time.Duration) *resp.Reply
	FlushScripts(timeout time.Duration) *resp.Reply
}

const (
	shaBytes = 40
	// evalTimeout limits how long EVAL waits for the script to be stored.
	// storeTimeout limits SCRIPT LOAD and SCRIPT FLUSH.
	evalTimeout, storeTimeout = time.Second, time.Minute
)

// fetch reads the bucket of a SHA, which must be in lower case, and returns the bucket's sources by SHA.
func fetch(from Store, sha string) (sources map[string][]byte, failed *resp.Reply) {
	if len(sha) != shaBytes || strings.Trim(sha, scriptstore.Digits) != "" {
		return nil, nil
	}
	bucket, failed := from.Scripts(sha[0])
	sources = map[string][]byte{}
	for _, s := range bucket {
		sources[script.SHA(s.Source)] = s.Source
	}
	return sources, failed
}

// exists answers SCRIPT EXISTS. Each bucket is read at most once, and only for a script that is not cached.
func (r *Runner) exists(c Client, names [][]byte) command.Task {
	known := make([]resp.Reply, len(names))
	stored := map[string]bool{}
	read := map[byte]bool{}
	for i, name := range names {
		sha := strings.ToLower(string(name))
		cached := r.cache.get(c.Tenant(), sha) != nil
		if !cached && sha != "" && !read[sha[0]] {
			sources, failed := fetch(c.Session(), sha)
			if failed != nil {
				return storeFault(failed)
			}
			read[sha[0]] = sources != nil
			for found := range sources {
				stored[found] = true
			}
		}
		known[i] = resp.Boolean(cached || stored[sha])
	}
	return command.Replied(resp.Array(known...))
}

func storeFault(failed *resp.Reply) command.Task {
	return command.Task{Reply: *failed, Fault: command.StoreFault}
}
