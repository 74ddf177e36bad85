package kvd

import (
	"context"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "kvd/v1"
)

// A token is the metadata that authenticates a call. It is empty if the client needs none.
type token struct{ metadata.MD }

func bearer(text string) *token { return &token{metadata.Pairs("authorization", "Bearer "+text)} }

// tokens holds the token that all calls share.
type tokens struct {
	settings *settings
	current  atomic.Pointer[token] // Nil if the next call must get a new one.
	turn     chan struct{}         // Lets one call log in at a time, because checking a password is expensive.
}

func newTokens(s *settings) (*tokens, error) {
	t := &tokens{settings: s, turn: make(chan struct{}, 1)}
	_, err := t.secret()
	return t, err
}

// secret returns the current password or the contents of the token file.
func (t *tokens) secret() (string, error) {
	s := t.settings
	if s.passwordFile != "" {
		return readFile("password", s.passwordFile)
	}
	if s.tokenFile == "" {
		return s.password, nil
	}
	text, err := readFile("token", s.tokenFile)
	text = strings.TrimSpace(text)
	if err == nil && (text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })) {
		err = invalid("the token file %s must contain one token in ASCII, and nothing else", s.tokenFile)
	}
	return text, err
}

// get returns the current token, or gets a new one through the attempt's connection.
func (t *tokens) get(ctx context.Context, a *attempt) (*token, error) {
	if current := t.current.Load(); current != nil {
		return current, nil
	}
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if current := t.current.Load(); current != nil {
		return current, nil
	}
	secret, err := t.secret()
	if err != nil {
		// The file was readable at Connect, so it is probably being replaced. This error is retried.
		return nil, status.Error(codes.Unavailable, textOf(err))
	}
	fresh := &token{}
	if t.settings.tokenFile != "" {
		fresh = bearer(secret)
	} else if t.settings.user != "" {
		request := &pb.AuthenticateRequest{User: t.settings.user, Password: secret}
		response, err := a.conn.kv.Authenticate(metadata.NewOutgoingContext(ctx, nil), request, grpc.Trailer(&a.trailer))
		if err == nil {
			fresh = bearer(response.Token)
		} else if status.Code(err) != codes.FailedPrecondition { // That code means that authentication is off.
			return nil, err
		}
		a.trailer = nil
	}
	t.current.Store(fresh)
	return fresh, nil
}

// reject discards a token, unless another call has already replaced it.
func (t *tokens) reject(rejected *token) { t.current.CompareAndSwap(rejected, nil) }
