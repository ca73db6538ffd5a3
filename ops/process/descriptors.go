package process

import (
	"errors"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
)

const (
	// maxTables is how many table files a storage node keeps open, if the process has enough file descriptors.
	maxTables = 1000
	// unlimited is the number of file descriptors that is assumed if the system's limit is higher or unknown.
	unlimited = 1 << 20
	// logEvery is the least time between two log lines about failed accepts.
	logEvery = 10 * time.Second
)

// descriptors divides the file descriptors of a process among the uses, so that clients cannot starve the stores
// and the health checks. The remainder is for outgoing connections and logs.
type descriptors struct {
	limit     int
	clients   int // clients is the budget for incoming connections. A storage node's clients are coordinators.
	operators int // operators is the budget for connections for health checks, metrics and the console.
	tables    int // tables is the budget for the open SSTable files of all storage nodes in the process.
}

func divide(limit int) descriptors {
	return descriptors{limit: limit, clients: limit / 2, operators: limit / 8, tables: limit / 4}
}

// maxConnections returns the connection limit of each protocol: the wanted number, or less if file descriptors are scarce.
func (p *process) maxConnections(wanted, protocols int) int {
	possible := p.descriptors.clients / protocols
	if wanted <= possible {
		return wanted
	}
	p.log.Warn("fewer connections are accepted than configured, because the process may open few files; raise its limit (ulimit -n, LimitNOFILE)",
		"connections", possible, "configured", wanted, "files", p.descriptors.limit)
	return possible
}

// listener logs failures to accept a connection, because the servers retry silently. The listener must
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
