package kvd

import (
	"context"
	"sync"
	"time"
)

var errClientClosed = newError("the client is closed", ErrClosed)

// A Client talks to one cluster. It is safe for concurrent use, and a program usually needs only one.
type Client struct {
	conns    *connections
	sessions sessions
	timeout  time.Duration

	ctx    context.Context // Ends at the start of Close, while conns still works for revoking leases.
	cancel context.CancelCauseFunc
	mu     sync.Mutex // Keeps tasks from starting once Close waits for them.
	tasks  sync.WaitGroup
}

// Connect returns a client for a comma-separated list of endpoints. Each is host, host:port, an http:// or https://
// URL, or unix:/path. An empty list means KVCTL_ENDPOINTS, or else 127.0.0.1:2379.
//
// Connect checks the settings and reads their files, but doesn't wait for the cluster. Certificates are read again
// for each new connection, so they can be rotated while the program runs.
func Connect(endpoints string, settings ...Setting) (*Client, error) {
	s, err := newSettings(endpoints, settings)
	if err != nil {
		return nil, err
	}
	conns, err := newConnections(s)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	return &Client{conns: conns, timeout: s.timeout, ctx: ctx, cancel: cancel}, nil
}

// Close ends the client's watches and caches, releases its leases and locks, and interrupts its calls. If the cluster
// is unreachable, it gives up after the client's timeout and leaves the leases to expire. It always returns nil.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel(errClientClosed)
	c.mu.Unlock()
	c.tasks.Wait()
	c.conns.close(errClientClosed)
	return nil
}

// start runs a task that Close waits for, so the task must return soon after c.ctx ends.
func (c *Client) start(task func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return errClientClosed
	}
	c.tasks.Go(task)
	return nil
}

// withTimeout adds the client's timeout unless ctx has a deadline.
func (c *Client) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.timeout)
}
