package kvd

import (
	"context"
	"sync"

	pb "kvd/v1"
)

// sessions holds the idle sessions, each with the last sequence number that it used.
type sessions struct {
	mu   sync.Mutex
	idle []*pb.WriteId
}

// take returns the most recently used session, which is the last that the cluster would expire, or nil.
func (s *sessions) take() *pb.WriteId {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.idle) == 0 {
		return nil
	}
	id := s.idle[len(s.idle)-1]
	s.idle = s.idle[:len(s.idle)-1]
	return id
}

func (s *sessions) give(id *pb.WriteId) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = append(s.idle, id)
}

func (s *sessions) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = nil
}

// invokeOnce retries a write so that it takes effect at most once. id points to the request's WriteId field.
func invokeOnce[Request, Response any](ctx context.Context, c *Client, p policy, method rpc[Request, Response], request Request, id **pb.WriteId) (response Response, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	for pause := (backoff{}); ; sleep(ctx, pause.next()) {
		session := c.sessions.take()
		if session == nil {
			opened, err := invoke(ctx, c, policy{}, pb.KVClient.OpenSession, &pb.OpenSessionRequest{})
			if err != nil {
				return response, err
			}
			session = &pb.WriteId{Session: opened.Session}
		}
		session.Sequence++
		*id = session
		response, err = invoke(ctx, c, p, method, request)
		if err == nil || reasonOf(err) != pb.ErrorDetails_REASON_SESSION_EXPIRED {
			// This is safe after an unknown outcome too, because the next write shuts out the attempts in doubt.
			c.sessions.give(session)
			return response, err
		}
		// No attempt was in doubt, or the error would have no reason. The idle sessions have probably expired too.
		c.sessions.clear()
	}
}
