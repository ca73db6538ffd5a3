package client_test

import (
	"flag"
	"log"
	"os"
	"testing"

	"go.uber.org/goleak"
	"google.golang.org/grpc/resolver"
)

// exampleAddress is the default address of coordinators. The examples use it.
const exampleAddress = "127.0.0.1:50051"

// TestMain runs the examples only if PAIRDB_EXAMPLE_ADDRESS names an empty coordinator.
// TestClientExamples in ops/test/clients/goclient provides one, because these tests must not
// import a server.
func TestMain(m *testing.M) {
	flag.Parse()
	if address := os.Getenv("PAIRDB_EXAMPLE_ADDRESS"); address != "" {
		resolver.Register(&redirect{resolver.Get("dns"), address})
	} else if err := flag.Set("test.skip", "^Example"); err != nil {
		log.Fatal(err)
	}
	goleak.VerifyTestMain(m)
}

// redirect resolves exampleAddress to another address, because its port may be in use.
type redirect struct {
	resolver.Builder
	to string
}

func (r *redirect) Build(
	target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions,
) (resolver.Resolver, error) {
	if target.Endpoint() != exampleAddress {
		return r.Builder.Build(target, cc, opts)
	}
	return resolved{}, cc.UpdateState(resolver.State{Addresses: []resolver.Address{{Addr: r.to}}})
}

type resolved struct{}

func (resolved) ResolveNow(resolver.ResolveNowOptions) {}
func (resolved) Close()                                {}
