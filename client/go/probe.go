package kvd

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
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
			cs.probeLimit = min(2*limit, 32*patience)
		}
		cs.mu.Unlock()
		if hung {
			cs.leave(conn)
			conn.endWaits()
			return
		}
	}
}

// sendProbe returns false if the member leaves a probe unanswered. That takes the whole limit, so that other responses
// have time to arrive.
func (cs *connections) sendProbe(conn *connection, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(conn.ctx, limit)
	defer cancel()
	if token := cs.tokens.current.Load(); token != nil {
		ctx = metadata.NewOutgoingContext(ctx, token.MD)
	}
	var sentTo peer.Peer
	_, err := conn.kv.BatchGet(ctx, &pb.BatchGetRequest{AllowStale: true}, grpc.Peer(&sentTo))
	// A rejection, such as that of an expired token, is an answer too. A probe that got no stream, because the
	// connection is at its limit, says nothing about the member.
	if f := (failure{code: status.Code(err)}); !f.blamesMember() || sentTo.Addr == nil {
		return true
	}
	<-ctx.Done()
	return false
}
