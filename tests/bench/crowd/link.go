package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
)

// A link is the network of some clients. It counts their connections, and can stop them from reading.
// etcd's client reads ahead without a limit, so only a pause of its socket is like a pause of its process.
type link struct {
	dials       atomic.Int64
	pausedUntil atomic.Int64 // Unix time in nanoseconds.
}

func (l *link) pause(duration time.Duration) {
	l.pausedUntil.Store(time.Now().Add(duration).UnixNano())
}

func (l *link) connect(count int) []*client { return connectTo(members(), count, l) }

func (l *link) dialer() grpc.DialOption { return grpc.WithContextDialer(l.dial) }

func (l *link) dial(ctx context.Context, address string) (net.Conn, error) {
	l.dials.Add(1)
	connection, err := dial(ctx, address)
	return &socket{Conn: connection, link: l}, err
}

func dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

type socket struct {
	net.Conn
	link *link
	held []byte
}

func (s *socket) Read(buffer []byte) (int, error) {
	count, err := s.Conn.Read(buffer)
	time.Sleep(time.Until(time.Unix(0, s.link.pausedUntil.Load())))
	return count, err
}

func (s *socket) Write(bytes []byte) (int, error) {
	gate.Lock()
	if !gate.closed {
		gate.Unlock()
		return s.Conn.Write(bytes)
	}
	defer gate.Unlock()
	if s.held == nil {
		gate.sockets = append(gate.sockets, s)
	}
	s.held = append(s.held, bytes...)
	gate.writes++
	return len(bytes), nil
}

// The gate holds back what the clients write. This process makes requests more slowly than a member serves them.
// So without the gate, requests would never arrive together, as they do from many machines.
var gate struct {
	sync.Mutex
	closed  bool
	writes  int
	sockets []*socket
}

func closeGate() {
	gate.Lock()
	defer gate.Unlock()
	gate.closed = true
}

// openGate waits until the clients have stopped writing, and sends their bytes. It returns when it began to send.
func openGate() time.Time {
	gate.Lock()
	defer gate.Unlock()
	for seen := -1; seen != gate.writes; {
		seen = gate.writes
		gate.Unlock()
		time.Sleep(200 * time.Millisecond)
		gate.Lock()
	}
	opened := time.Now()
	together(len(gate.sockets), func(i int) {
		s := gate.sockets[i]
		s.Conn.Write(s.held) // The client's next read or write gets any error.
		s.held = nil
	})
	gate.closed, gate.sockets = false, nil
	return opened
}
