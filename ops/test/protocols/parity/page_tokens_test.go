package parity

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// pager returns one key under d/, and the token of the next page.
type pager func(s *site, token string) (keys []string, next string)

func pagers() map[string]pager {
	return map[string]pager{
		"listing": func(s *site, token string) ([]string, string) {
			c := connectGRPC(s, "").(*grpcClient)
			request := &pb.ListKeysRequest{TenantId: cluster.Tenant, Prefix: "d/", PageSize: 1, PageToken: token}
			page := must.Value(c.stub.ListKeys(c.ctx, request))(s.t)
			return page.Keys, page.NextPageToken
		},
		"query": func(s *site, token string) ([]string, string) {
			fields := fmt.Sprintf(`"prefix":"d/","scan":true,"limit":1,"page_token":%q`, token)
			page, answer := queriers(s, "")["gRPC"](`{}`, fields)
			must.Succeed(s.t, answer.err())
			return page.Keys, page.Next
		},
	}
}

func showsName(t *testing.T, token string) bool {
	return strings.Contains(string(must.Value(base64.RawURLEncoding.DecodeString(token))(t)), "d/name")
}

func TestPageTokenShowsNoName(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.putDocuments("d/name%d", 3, `{}`)
		for kind, page := range pagers() {
			if _, token := page(s, ""); token == "" || showsName(s.t, token) {
				s.t.Errorf("the token of a %s is %q", kind, token)
			}
		}
	})
}

func TestPagesGoOnAcrossAnUpgradeAndARestart(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{BeforeUpgrade: true}, 1)
		restart := func() *site {
			c.Coordinators[0].Shutdown()
			c.Coordinators[0].Start()
			return newSite(t, c, c.Engine(), settings{})
		}
		keys := map[string][]string{}
		tokens := map[string]string{}
		turnPages := func(s *site) {
			for kind, page := range pagers() {
				found, next := page(s, tokens[kind])
				keys[kind] = append(keys[kind], found...)
				tokens[kind] = next
			}
		}

		s := restart()
		s.putDocuments("d/name%d", 4, `{}`)
		turnPages(s)
		_, _, err := c.Engine().FinishUpgrade(c.Context())
		must.Succeed(t, err)
		turnPages(s)
		turnPages(restart())

		for kind, found := range keys {
			if !slices.Equal(found, []string{"d/name0", "d/name1", "d/name2"}) {
				t.Errorf("the pages of a %s have %v", kind, found)
			}
		}
	})
}
