package grpcapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// The tests of malicious clients are short by default. make hostile runs them at full
// size.
var (
	hostileConnections = flag.Int("hostile.connections", 500, "idle connections")
	hostileResets      = flag.Int("hostile.resets", 20_000, "streams that are reset at once")
	hostileReaders     = flag.Int("hostile.readers", 20, "clients that read 1 MiB slowly")
)

// largeValue1M is the size of the values that reads find in these tests.
const largeValue1M = 1 << 20

// victim is a server on a real socket, with a well-behaved client that must always be
// served.
type victim struct {
	t       *testing.T
	server  *Server
	address string
	client  coordinatorpb.CoordinatorServiceClient
}

func startVictim(t *testing.T, requests entry.Options, opts Options) *victim {
	t.Helper()
	requests.Engine = fakeengine.Parts(&script{
		write: func(context.Context, coord.WriteRequest) (coord.WriteResult, error) {
			return coord.WriteResult{Level: coord.Quorum}, nil
		},
		read: func(context.Context, coord.ReadRequest) (coord.ReadResult, error) {
			return coord.ReadResult{Value: make([]byte, largeValue1M)}, nil
		},
	})
	server := newServer(t, requests, opts)
	lis := listen(t)
	served := make(chan error, 1)
	go func() { served <- server.Serve(lis) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = server.Stop(ctx)
		<-served
	})
	v := &victim{t: t, server: server, address: lis.Addr().String()}
	v.client = coordinatorpb.NewCoordinatorServiceClient(dial(t, v.address))
	v.isServed("before")
	return v
}

// isServed fails unless the well-behaved client is served in time.
func (v *victim) isServed(when string) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := v.client.WriteKeyValue(ctx, &coordinatorpb.WriteKeyValueRequest{TenantId: "good", Key: "k"})
	if err != nil {
		v.t.Errorf("%s: the well-behaved client: %v", when, err)
	}
}

// attack opens a connection for hand-written HTTP/2 frames.
func (v *victim) attack() (net.Conn, *http2.Framer) {
	v.t.Helper()
	conn, err := net.Dial("tcp", v.address)
	if err != nil {
		v.t.Fatal(err)
	}
	v.t.Cleanup(func() { conn.Close() })
	framer := http2.NewFramer(conn, conn)
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		v.t.Fatal(err)
	}
	if err := framer.WriteSettings(); err != nil {
		v.t.Fatal(err)
	}
	return conn, framer
}

// heap returns the size of the live heap in bytes.
func heap() int64 {
	runtime.GC()
	runtime.GC() // pools keep what they hold over one
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

func headers(t *testing.T, path string, more ...hpack.HeaderField) []byte {
	t.Helper()
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, f := range append([]hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "http"},
		{Name: ":path", Value: path},
		{Name: ":authority", Value: "a"},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "te", Value: "trailers"},
	}, more...) {
		if err := encoder.WriteField(f); err != nil {
			t.Fatal(err)
		}
	}
	return block.Bytes()
}

const writePath = "/pairdb.coordinator.v1.CoordinatorService/WriteKeyValue"

// Another process opens the idle connections, because the number of open files of a
// process is limited. This test program becomes that process if these variables are in
// its environment: the address, and the number of connections.
const (
	idleFor   = "PAIRDB_TEST_IDLE_FOR"
	idleCount = "PAIRDB_TEST_IDLE_COUNT"
)

// idle opens connections, reports that on standard output, and holds them until standard
// input ends.
func idle(address string) error {
	n, err := strconv.Atoi(os.Getenv(idleCount))
	if err != nil {
		return err
	}
	for range n {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
			return err
		}
		if err := http2.NewFramer(conn, nil).WriteSettings(); err != nil {
			return err
		}
		defer conn.Close()
	}
	fmt.Println("connected")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// idlers starts a process with n idle connections. It ends with the test.
func (v *victim) idlers(n int) {
	v.t.Helper()
	self, err := os.Executable()
	if err != nil {
		v.t.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), idleFor+"="+v.address, idleCount+"="+strconv.Itoa(n))
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		v.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		v.t.Fatal(err)
	}
	v.t.Cleanup(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			v.t.Error(err)
		}
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "connected\n" {
		v.t.Fatalf("the idle clients say %q, %v", line, err)
	}
}

// Idle connections need little memory. Connections beyond max_connections are closed.
func TestIdleConnections(t *testing.T) {
	n := *hostileConnections
	v := startVictim(t, entry.Options{}, Options{MaxConnections: n + 10})
	before := heap()
	v.idlers(n)
	must.Eventually(t, "all are connected", func() bool { return v.server.Connections() >= n })
	v.isServed("with idle connections")
	grown := heap() - before
	t.Logf("%d idle connections, %d MiB, %d bytes each; another client waits %v",
		n, grown>>20, grown/int64(n), v.slowest(20))
	if each, most := grown/int64(n), int64(128<<10); each > most {
		t.Errorf("an idle connection costs %d bytes, want at most %d", each, most)
	}
	for range 20 {
		conn, err := net.Dial("tcp", v.address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	must.Eventually(t, "some are refused", func() bool { return v.server.connections.Rejected() > 0 })
	v.isServed("beyond the limit")
}

// slowest returns the longest latency of a number of requests from the well-behaved
// client.
func (v *victim) slowest(of int) (most time.Duration) {
	v.t.Helper()
	for range of {
		began := time.Now()
		v.isServed("measured")
		most = max(most, time.Since(began))
	}
	return most.Round(time.Microsecond)
}

// slowConn reads little at a time, and slowly.
type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	time.Sleep(2 * time.Millisecond)
	return c.Conn.Read(p[:min(len(p), 8<<10)])
}

// Slow readers get everything that they have asked for, and do not delay other clients.
func TestSlowReaders(t *testing.T) {
	const most = 32 << 20
	v := startVictim(t, entry.Options{MaxHeldBytes: most}, Options{})
	before := heap()
	readers := *hostileReaders
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	errs := make(chan error, readers)
	for range readers {
		conn := dial(t, "passthrough:///"+v.address,
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
				return slowConn{conn}, err
			}))
		go func() {
			r, err := coordinatorpb.NewCoordinatorServiceClient(conn).ReadKeyValue(ctx,
				&coordinatorpb.ReadKeyValueRequest{TenantId: "slow", Key: "k"})
			switch {
			case status.Code(err) == codes.ResourceExhausted:
				err = nil // there were too many of them
			case err == nil && len(r.Value) != largeValue1M:
				err = fmt.Errorf("%d bytes were read", len(r.Value))
			}
			errs <- err
		}()
	}
	peak := int64(0)
	wait := time.Duration(0)
	for done := 0; done < readers; {
		select {
		case err := <-errs:
			done++
			if err != nil {
				t.Error(err)
			}
		default:
			peak = max(peak, v.server.service.gate.Limiter().Bytes())
			wait = max(wait, v.slowest(1))
		}
	}
	t.Logf("%d slow readers: %d MiB wait, %d MiB of heap; another client waits %v",
		readers, peak>>20, (heap()-before)>>20, wait)
	if peak > most {
		t.Errorf("%d MiB wait where %d may", peak>>20, most>>20)
	}
}

// Streams are reset as soon as they are opened (CVE-2023-44487).
func TestRapidResets(t *testing.T) {
	v := startVictim(t, entry.Options{}, Options{})
	before := heap()
	conn, framer := v.attack()
	go io.Copy(io.Discard, conn)
	block := headers(t, writePath)
	for i := range *hostileResets {
		id := uint32(2*i + 1)
		err := framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block, EndHeaders: true})
		if err == nil {
			err = framer.WriteRSTStream(id, http2.ErrCodeCancel)
		}
		if err != nil {
			break // the server has had enough of it
		}
		if i%1000 == 0 {
			v.isServed("during resets")
		}
	}
	v.isServed("after resets")
	t.Logf("after the resets: %d MiB of heap; another client waits %v", (heap()-before)>>20, v.slowest(20))
	must.Eventually(t, "what they cost is given back", func() bool { return heap()-before < 8<<20 })
}

// Endless headers are cut off early, and not kept in memory.
func TestHugeHeaders(t *testing.T) {
	v := startVictim(t, entry.Options{}, Options{})
	before := heap()
	for range 8 {
		conn, framer := v.attack()
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			io.Copy(io.Discard, conn)
		}()
		err := framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headers(t, writePath)})
		if err != nil {
			t.Fatal(err)
		}
		// A literal field without indexing, repeated up to 16 MiB.
		field := append([]byte{0x00, 0x01, 'a', 0x7f, 0x80, 0x7e}, bytes.Repeat([]byte{'b'}, 16255)...)
		sent := 0
		for sent < 16<<20 && framer.WriteContinuation(1, false, field) == nil {
			sent += len(field)
		}
		_ = framer.WriteContinuation(1, true, nil) // the connection may be gone
		v.isServed("during huge headers")
		t.Logf("%d KiB of headers were taken from the client", sent>>10)
		conn.Close()
		<-ended
	}
	must.Eventually(t, "what they cost is given back", func() bool { return heap()-before < 8<<20 })
}

// Responses count until their client reads them or leaves. Further reads are rejected.
func TestResponsesThatNobodyReads(t *testing.T) {
	const most = 32 << 20
	v := startVictim(t, entry.Options{MaxHeldBytes: most}, Options{})
	limiter := v.server.service.gate.Limiter()
	conn := dial(t, v.address, grpc.WithStaticStreamWindowSize(64<<10)) // hardly anything is sent
	waiting := 0
	for ; waiting*largeValue1M < most; waiting++ {
		stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{},
			coordinatorpb.CoordinatorService_ReadKeyValue_FullMethodName)
		if err == nil {
			err = stream.SendMsg(&coordinatorpb.ReadKeyValueRequest{TenantId: "bad", Key: "k"})
		}
		if err != nil {
			t.Fatal(err)
		}
		if header, _ := stream.Header(); header == nil { // an error has only trailers
			err := stream.RecvMsg(new(coordinatorpb.ReadKeyValueResponse))
			if status.Code(err) != codes.ResourceExhausted {
				t.Fatalf("got %v, want RESOURCE_EXHAUSTED", err)
			}
			break
		}
		must.Eventually(t, "the response is counted", func() bool {
			return limiter.Bytes() > int64(waiting)*largeValue1M+largeValue1M/4
		})
	}
	if waiting != most/4/largeValue1M {
		t.Errorf("%d responses of 1 MiB wait, want a quarter of %d MiB", waiting, most>>20)
	}
	v.isServed("while nobody reads")
	conn.Close()
	must.Eventually(t, "what waited is given back", func() bool { return limiter.Bytes() == 0 })
}

// A request for which there is no room is rejected while it arrives. Its connection stays open.
func TestUploadsWithoutRoom(t *testing.T) {
	const most = 32 << 20
	v := startVictim(t, entry.Options{MaxHeldBytes: most}, Options{})
	gate := v.server.service.gate
	value := make([]byte, 4<<20)
	write := func() error {
		_, err := v.client.WriteKeyValue(t.Context(),
			&coordinatorpb.WriteKeyValueRequest{TenantId: "t", Key: "k", Value: value})
		return err
	}
	const others = most/4 - 256<<10
	gate.Account(nil).Hold(others)
	if err := write(); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a write: %v, want RESOURCE_EXHAUSTED", err)
	}
	stream, err := v.client.Pipeline(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	// Recv returns the error
	_ = stream.Send(&coordinatorpb.PipelineRequest{Operations: []*coordinatorpb.PipelineOperation{
		{Kind: coordinatorpb.PipelineOperation_KIND_WRITE, TenantId: "t", Key: "k", Value: value},
	}})
	if _, err := stream.Recv(); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a pipeline: %v, want RESOURCE_EXHAUSTED", err)
	}
	if n := gate.Rejections().Of(rejections.GRPC, rejections.Overloaded); n != 2 {
		t.Errorf("%d rejections are counted, want 2", n)
	}
	gate.Account(nil).Hold(-others)
	if err := write(); err != nil {
		t.Errorf("with room: %v", err)
	}
	must.Eventually(t, "nothing is held", func() bool { return gate.Limiter().Bytes() == 0 })
}
