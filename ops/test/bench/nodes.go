package main

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/rpc/storage"
)

// nodesCommand runs this program as many storage nodes that keep their data in memory.
const nodesCommand = "serve-nodes"

func nodeName(i int) string { return "storage-" + strconv.Itoa(i+1) }

// runNodes prints the addresses of the nodes and serves until it is killed.
func runNodes(number string) error {
	n, err := strconv.Atoi(number)
	if err != nil {
		return fmt.Errorf("number of storage nodes: %w", err)
	}
	failed := make(chan error, n)
	var addresses []string
	for i := range n {
		node, err := pebble.OpenNode(pebble.NodeOptions{
			ID: nodeName(i), Dir: "data", FS: vfs.NewMem(), MemoryBytes: pebble.MinMemoryBytes,
		})
		if err != nil {
			return err
		}
		server, err := storage.NewServer(storage.ServerOptions{Replica: node})
		if err != nil {
			return err
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		addresses = append(addresses, listener.Addr().String())
		go func() { failed <- server.Serve(listener) }()
	}
	fmt.Println("grpc " + strings.Join(addresses, ","))
	return <-failed
}
