package kvd

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "kvd/v1"
)

// probe runs while conn has watches or lock waits, and cancels them if the member hangs.
func (cs *connections) probe(conn *connection) {
	for {
		cs.mu.Lock()
		heard, limit, needed := conn.heard, cs.probeLimit, conn.waiters > 0
		conn.probing = needed
		cs.mu.Unlock()
		if !needed {
			return
		}
		if rest := patience - time.Since(heard); rest > 0 {
			if !sleep(conn.ctx, rest) {
				return
			}
			continue
		}
		answered := cs.sendProbe(conn, limit)
		if conn.ctx.Err() != nil {
			return
		}
		cs.mu.Lock()
		hung := !answered && conn.heard.Equal(heard)
		if answered {
			conn.heard, cs.probeLimit = time.Now(), patience
		} else if hung {
			cs.probeLimit = min(2*limit, maxPatience)
		}
		cs.mu.Unlock()
		if hung {
			cs.leave(conn)
			conn.endWaits()
			return
		}
	}
}

// sendProbe reports whether the member answers within limit. If it doesn't, this takes the whole limit, so that
// other responses have time to arrive.
func (cs *connections) sendProbe(conn *connection, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(conn.ctx, limit)
	defer cancel()
	if token := cs.tokens.current.Load(); token != nil {
		ctx = metadata.NewOutgoingContext(ctx, token.MD)
	}
	_, err := conn.kv.BatchGet(ctx, &pb.BatchGetRequest{AllowStale: true})
	// A rejection, such as that of an expired token, is an answer too.
	if f := (failure{code: status.Code(err)}); !f.blamesMember() {
		return true
	}
	<-ctx.Done()
	return false
}
