#!/usr/bin/env bash
# google.golang.org/grpc v1.85.0 for Go, package test/bufconn: a read deadline in the past can still take effect
# after it has been cleared. SetReadDeadline starts a timer even for a time that has passed, and the next call
# cannot stop a timer that has already fired. A later Read without any deadline then fails with a timeout.
# A net.Pipe never does that. The server of net/http sets and clears such a deadline after each request, so
# keep-alive connections over bufconn fail now and then. The race needs two processors.
#
# Output seen:
#   net.Pipe: a read without a deadline timed out: false
#   bufconn: a read without a deadline timed out: true
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"errors"
	"fmt"
	"log"
	"net"
	"runtime"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

// timesOut sets and clears a past deadline, and then reads a byte that the peer sends on request.
func timesOut(conn, peer net.Conn) bool {
	send := make(chan bool)
	go func() {
		for range send {
			peer.Write([]byte{1})
		}
	}()
	for range 200_000 {
		conn.SetReadDeadline(time.Unix(1, 0))
		runtime.Gosched()
		conn.SetReadDeadline(time.Time{})
		send <- true
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			var failed net.Error
			return errors.As(err, &failed) && failed.Timeout()
		}
	}
	return false
}

func main() {
	fmt.Println("net.Pipe: a read without a deadline timed out:", timesOut(net.Pipe()))
	listener, accepted := bufconn.Listen(1024), make(chan net.Conn)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		accepted <- conn
	}()
	peer, err := listener.Dial()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("bufconn: a read without a deadline timed out:", timesOut(<-accepted, peer))
}
GO
go mod init finding >/dev/null 2>&1
go get google.golang.org/grpc@v1.85.0 >/dev/null 2>&1
go run . | tee output
diff output - <<'END'
net.Pipe: a read without a deadline timed out: false
bufconn: a read without a deadline timed out: true
END
