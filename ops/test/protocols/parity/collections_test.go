package parity

import (
	"bufio"
	"encoding/base64"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// The members are longer than coord.ShortValueBytes, so each command has to fetch the value.
func TestCollectionsShrinkWithAFullQuota(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		long := strings.Repeat("v", coord.ShortValueBytes+1)
		c.expect("HSET h a 1 b "+long+" -> 2", "SADD s a b "+long+" -> 3", "ZADD z 1 a 2 b 3 c 4 "+long+" -> 4",
			"RPUSH l a b c "+long+" -> 4")
		s.limit(coord.LimitsChange{StoredBytes: new(int64(1))})
		c.expect("HSET h c "+long+" -> ERR QUOTA_EXCEEDED", "SUNIONSTORE t s -> ERR QUOTA_EXCEEDED",
			"HDEL h a -> 1", "SREM s a -> 1", "ZPOPMIN z -> [a 1]", "ZREMRANGEBYSCORE z 2 2 -> 1",
			"ZMPOP 2 absent z MIN -> [z [[c 3]]]",
			"LPOP l -> a", "LTRIM l 1 -1 -> OK", "LMPOP 2 absent l LEFT -> [l [c]]")
		c.expect("HGETALL h -> [b "+long+"]", "SCARD s -> 2", "ZRANGE z 0 -1 -> ["+long+"]",
			"LRANGE l 0 -1 -> ["+long+"]")
	})
}

func TestReadsCountAsWorkOfABlock(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		c.expect("HSET h f " + strings.Repeat("v", 1<<20) + " -> 1")
		c.expect(slices.Concat([]string{"MULTI -> OK", "HSET h new 1 -> QUEUED"},
			slices.Repeat([]string{"HSCAN h 0 MATCH x -> QUEUED"}, 1024),
			[]string{"EXEC -> ERR invalid request: the transaction is too large", "HEXISTS h new -> 0"})...)
	})
}

func TestEventsShowCollections(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("HSET h f v -> 1")
		response, err := connectHTTP(s, "").(*httpClient).open(http.MethodGet,
			"/v1/tenants/"+cluster.Tenant+"/watch?include_values=true", "")
		must.Succeed(s.t, err)
		defer response.Body.Close()
		event, err := bufio.NewReader(response.Body).ReadString(']')
		must.Succeed(s.t, err)
		if !strings.Contains(event, `"type":"hash"`) ||
			!strings.Contains(event, base64.StdEncoding.EncodeToString([]byte(`{"f":"v"}`))) {
			s.t.Errorf("got %s", event)
		}
	})
}
