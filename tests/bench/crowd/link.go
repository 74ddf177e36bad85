package main

import (
	"context"
	"net"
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

func (l *link) connect(count int) []*client { return connectTo(members(), count, l.dialer()) }

func (l *link) dialer() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		l.dials.Add(1)
		socket, err := dial(ctx, address)
		return pausable{socket, l}, err
	})
}

func dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

type pausable struct {
	net.Conn
	link *link
}

func (p pausable) Read(buffer []byte) (int, error) {
	count, err := p.Conn.Read(buffer)
	time.Sleep(time.Until(time.Unix(0, p.link.pausedUntil.Load())))
	return count, err
}
