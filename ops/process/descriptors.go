package process

import (
	"errors"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
)

const (
	// maxTables is how many tables a storage node keeps open if it may.
	maxTables = 1000
	// unlimited stands for any greater number of descriptors.
	unlimited = 1 << 20
	// logEvery is the least time between two log lines about failed accepts.
	logEvery = 10 * time.Second
)

// descriptors divide up the files and connections that a process may have open, so
// that clients cannot take those of its stores and of health checks. The rest is for
// connections to other processes, and for logs.
type descriptors struct {
	limit     int
	clients   int // connections of clients; of a storage node: of coordinators
	operators int // connections to the ops server
	tables    int // open tables of all storage nodes in the process
}

func divide(limit int) descriptors {
	return descriptors{limit: limit, clients: limit / 2, operators: limit / 8, tables: limit / 4}
}

// maxConnections returns how many of the wanted client connections are possible for each of some protocols.
func (p *process) maxConnections(wanted, protocols int) int {
	possible := p.descriptors.clients / protocols
	if wanted <= possible {
		return wanted
	}
	p.log.Warn("fewer connections are accepted than configured, because the process may open few files; raise its limit (ulimit -n, LimitNOFILE)",
		"connections", possible, "configured", wanted, "files", p.descriptors.limit)
	return possible
}

// listener logs failures to accept a connection, which servers only repeat. It must
// not wrap the connections: gRPC sets options of a *net.TCPConn.
type listener struct {
	net.Listener
	log  hclog.Logger
	some rate.Sometimes
}

func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		l.some.Do(func() { l.log.Warn("cannot accept a connection", "address", l.Addr().String(), "error", err) })
	}
	return conn, err
}
