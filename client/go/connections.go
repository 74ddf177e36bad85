package kvd

import (
	"context"
	"crypto/tls"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	pb "kvd/v1"
)

// patience is how long a member may stay silent before the client suspects it.
const patience = 2 * time.Second

// connections keeps the connection that new attempts use, and earlier ones until their last attempt ends.
type connections struct {
	settings *settings
	tokens   *tokens
	ctx      context.Context // Ends when the client has been closed.
	close    context.CancelCauseFunc

	mu         sync.Mutex
	current    *connection // Nil if the next attempt opens one.
	next       int         // The endpoint of the next connection.
	tls        *tls.Config
	probeLimit time.Duration
}

// A connection is a gRPC channel to one endpoint.
type connection struct {
	channel  *grpc.ClientConn
	kv       pb.KVClient
	endpoint int
	ctx      context.Context // Ends when the channel closes.
	close    context.CancelFunc
	waits    context.Context // Ends when a probe finds the member hung.
	endWaits context.CancelFunc

	// connections.mu guards the rest.
	attempts, waiters int
	probing           bool
	heard             time.Time // When anything last arrived.
	answered          time.Time // When an attempt with a time limit was last answered.
	stalled           time.Time // Since when attempts have timed out without an answer, or zero.
}

func newConnections(s *settings) (*connections, error) {
	config, err := s.loadTLS()
	if err != nil {
		return nil, err
	}
	tokens, err := newTokens(s)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	return &connections{settings: s, tokens: tokens, ctx: ctx, close: cancel, tls: config, probeLimit: patience}, nil
}

// acquire returns the connection for an attempt, which must release it.
func (cs *connections) acquire(waits bool) (*connection, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.ctx.Err() != nil {
		return nil, errClientClosed
	}
	if cs.current == nil {
		if err := cs.open(); err != nil {
			return nil, err
		}
	}
	conn := cs.current
	conn.attempts++
	if waits {
		conn.waiters++
		if !conn.probing {
			conn.probing = true
			go cs.probe(conn)
		}
	}
	return conn, nil
}

func (cs *connections) release(conn *connection, waits bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if waits {
		conn.waiters--
	}
	if conn.attempts--; conn.attempts == 0 && conn != cs.current {
		conn.close()
	}
}

func (cs *connections) open() error {
	endpoint := cs.settings.endpoints[cs.next]
	transport := insecure.NewCredentials()
	if endpoint.tls {
		// Keep the old files if the new ones are unusable, as in the middle of a rotation.
		if config, err := cs.settings.loadTLS(); err == nil {
			cs.tls = config
		}
		transport = credentials.NewTLS(cs.tls)
	}
	channel, err := grpc.NewClient(endpoint.target, append([]grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithNoProxy(),
		grpc.WithDisableServiceConfig(),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}`),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 20 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt)),
	}, cs.settings.dialOptions...)...)
	if err != nil {
		return invalid("cannot use endpoint %q: %v", endpoint.name, err)
	}
	conn := &connection{channel: channel, kv: pb.NewKVClient(channel), endpoint: cs.next, heard: time.Now()}
	conn.ctx, conn.close = context.WithCancel(cs.ctx)
	conn.waits, conn.endWaits = context.WithCancel(conn.ctx)
	context.AfterFunc(conn.ctx, func() { channel.Close() })
	cs.current = conn
	return nil
}

// leave makes new attempts use the next endpoint, unless another call has already left conn.
func (cs *connections) leave(conn *connection) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if conn != cs.current {
		return
	}
	cs.current, cs.next = nil, (conn.endpoint+1)%len(cs.settings.endpoints)
	if conn.attempts == 0 {
		conn.close()
	}
}

// noteResponse records a sign of life. The responses of watches don't excuse timeouts, because a member that is cut
// off from its leader can still send those.
func (cs *connections) noteResponse(conn *connection, waits bool) {
	now := time.Now()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	conn.heard = now
	if !waits {
		conn.answered, conn.stalled = now, time.Time{}
	}
}

// noteTimeout records an attempt that timed out, and leaves the member if it has stalled for long enough.
func (cs *connections) noteTimeout(conn *connection, started time.Time, patience time.Duration) {
	cs.mu.Lock()
	if conn.answered.After(started) {
		started = conn.answered
	}
	if conn.stalled.IsZero() || started.Before(conn.stalled) {
		conn.stalled = started
	}
	// The margin is for a member that answered another call just after this attempt started, and then hung.
	hung := time.Since(conn.stalled) >= patience-patience/20
	cs.mu.Unlock()
	if hung {
		cs.leave(conn)
	}
}
