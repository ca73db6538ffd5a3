package parity

import (
	"crypto/sha1"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/redis"
)

func sha(source string) string { return fmt.Sprintf("%x", sha1.Sum([]byte(source))) }

// uncached connects to a server without cached scripts, as after a restart.
func (s *site) uncached() *redisClient {
	_, c := s.connectWith(redis.Options{})
	return c
}

func TestScriptsAreKnownToAllCoordinators(t *testing.T) {
	withRedis(t, settings{}, func(s *site, a *redisClient) {
		other := newSite(s.t, s.Cluster, s.AddCoordinator(nil).Engine(), settings{})
		one := sha("return(1)")
		two := sha("return(2)")
		empty := sha("")
		a.expect("SCRIPT LOAD return(1) -> "+one, "EVAL return(2) 0 -> 2", "DBSIZE -> 0", "FLUSHALL -> OK")
		a.do("SCRIPT", "LOAD", "")
		time.Sleep(time.Minute)
		other.uncached().expect("SCRIPT EXISTS "+one+" "+sha("unknown")+" x "+two+" "+empty+" -> [1 0 0 1 1]",
			"EVALSHA "+sha("unknown")+" 0 -> NOSCRIPT")
		b := other.uncached()
		b.expect("EVALSHA_RO "+strings.ToUpper(one)+" 0 -> 1",
			"MULTI -> OK", "EVALSHA "+two+" 0 -> QUEUED", "EXEC -> [2]")

		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(10))})
		a.expect("SCRIPT FLUSH -> OK")
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(0))})
		time.Sleep(time.Minute)
		a.expect("SCRIPT EXISTS " + one + " " + two + " -> [0 0]")
		b.expect("EVALSHA "+two+" 0 -> 2", "SCRIPT LOAD return(1) -> "+one)
		a.expect("SCRIPT EXISTS " + one + " " + two + " -> [1 0]")
	})
}

func TestScriptsWithoutAQuorum(t *testing.T) {
	withRedis(t, settings{}, func(s *site, a *redisClient) {
		one := sha("return(1)")
		a.expect("SCRIPT LOAD return(1) -> " + one)
		s.Node("n1").Crash()
		s.Node("n2").Crash()
		a.expect("SCRIPT EXISTS "+one+" -> [1]", "EVALSHA "+one+" 0 -> 1", "EVAL return(2) 0 -> 2")
		const failed = " -> ERR QUORUM_NOT_REACHED"
		s.uncached().expect("SCRIPT EXISTS "+one+failed, "MULTI -> OK", "EVALSHA "+one+" 0"+failed,
			"EXEC -> EXECABORT", "SCRIPT LOAD return(3)"+failed, "SCRIPT FLUSH"+failed)
	})
}

func TestStoredScriptsCountInTheQuota(t *testing.T) {
	withQuota(t, func(r renter) {
		var generated [][]string
		for i := range 600 {
			generated = append(generated, eval(fmt.Sprint("return ", i, strings.Repeat(" ", 1000))))
		}
		r.redis.pipeline(generated...)
		time.Sleep(time.Minute)
		r.redis.expect("SCRIPT LOAD return(1) -> " + sha("return(1)"))
		large := "return 2" + strings.Repeat(" ", allowance/2)
		r.redis.expectReply([]string{"SCRIPT", "LOAD", large}, full)
		r.redis.expectReply(eval(large+" "), "2")
		r.uncached().expect("SCRIPT EXISTS " + sha(generated[499][1]) + " " + sha(generated[550][1]) + " " +
			sha(large) + " -> [1 0 0]")
		r.redis.expect("SCRIPT FLUSH -> OK")
		time.Sleep(time.Minute)
		r.redis.expectReply([]string{"SCRIPT", "LOAD", large}, sha(large))
	})
}

func TestNoClientCanNameTheKeyOfScripts(t *testing.T) {
	key := coord.ScriptsKey('0')
	if check.Key(key, true) == nil ||
		check.Text("idempotency_key", strings.TrimPrefix(key, coord.ReceiptKey("")), 0, coord.MaxIDBytes) == nil {
		t.Errorf("a client can name %q", key)
	}
}
