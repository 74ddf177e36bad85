package kvd

import (
	"context"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	pb "kvd/v1"
)

// identities returns the write IDs of the puts, such as "s1/2", without repeats.
func identities(f *fake) (ids []string) {
	for _, c := range f.received("Put") {
		id := c.request.(*pb.PutRequest).WriteId
		if text := fmt.Sprintf("%s/%d", id.Session, id.Sequence); len(ids) == 0 || ids[len(ids)-1] != text {
			ids = append(ids, text)
		}
	}
	return ids
}

func TestWriteOutcomes(t *testing.T) {
	deniedInDoubt := fail(codes.PermissionDenied, &pb.ErrorDetails{Outcome: pb.ErrorDetails_OUTCOME_UNKNOWN})
	for _, test := range []struct {
		name   string
		script []step
		want   []error
		ids    string // Includes those of the write that follows.
	}{
		{"lost response", []step{broken, succeed}, nil, "[s1/1 s1/2]"},
		{"hung member", []step{hang, succeed}, nil, "[s1/1 s1/2]"},
		{"rate limit", []step{rateLimited, succeed}, nil, "[s1/1 s1/2]"},
		{"lasting rate limit", []step{noLeader, rateLimited}, []error{ErrLimitExceeded, context.DeadlineExceeded}, "[s1/1 s1/2]"},
		{"rate limit, then no leader", []step{rateLimited, noLeader}, []error{ErrUnavailable}, "[s1/1 s1/2]"},
		{"doubt, then rate limit", []step{broken, rateLimited}, []error{ErrOutcomeUnknown}, "[s1/1 s1/2]"},
		{"no leader", []step{noLeader}, []error{ErrUnavailable, context.DeadlineExceeded}, "[s1/1 s1/2]"},
		{"denied", []step{denied, succeed}, []error{ErrPermissionDenied}, "[s1/1 s1/2]"},
		{"denied without details", []step{fail(codes.PermissionDenied, nil)}, []error{ErrPermissionDenied}, "[s1/1 s1/2]"},
		{"details outrank the code", []step{deniedInDoubt}, []error{ErrOutcomeUnknown}, "[s1/1 s1/2]"},
		{"doubt, then denied", []step{broken, denied}, []error{ErrOutcomeUnknown}, "[s1/1 s1/2]"},
		{"doubt, then denied, then success", []step{broken, denied, succeed}, nil, "[s1/1 s1/2]"},
		{"doubt, then no leader", []step{broken, noLeader}, []error{ErrOutcomeUnknown}, "[s1/1 s1/2]"},
		{"doubt, then a final error", []step{broken, conditionFails}, []error{ErrConditionFailed}, "[s1/1 s1/2]"},
		{"doubt, then session expired", []step{broken, sessionExpired, succeed}, []error{ErrOutcomeUnknown}, "[s1/1 s1/2]"},
		{"session expired without doubt", []step{noLeader, sessionExpired, succeed}, nil, "[s1/1 s2/1 s2/2]"},
	} {
		inFakeTime(t, test.name, func(t *testing.T) {
			f, c := newFake(t)
			f.on("Put", test.script...)
			_, err := c.Put(t.Context(), "k", "v")
			expectError(t, err, test.want...)
			f.on("Put", succeed)
			_, err = c.Put(t.Context(), "k", "v")
			check(t, err)
			expect(t, identities(f), test.ids)
		})
	}
}

func TestInterruptedWrites(t *testing.T) {
	inFakeTime(t, "by the context", func(t *testing.T) {
		f, c := newFake(t)
		ctx, cancel := context.WithCancelCause(t.Context())
		f.on("Put", func(c call) error { cancel(ErrLockLost); return hang(c) })
		_, err := c.Put(ctx, "k", "v")
		expectError(t, err, ErrOutcomeUnknown, context.Canceled)
		_, err = c.Put(ctx, "k", "v")
		expectError(t, err, ErrLockLost, context.Canceled)
	})
	inFakeTime(t, "by Close", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Put", func(put call) error { c.Close(); return hang(put) })
		_, err := c.Put(t.Context(), "k", "v")
		expectError(t, err, ErrOutcomeUnknown)
		_, err = c.Put(t.Context(), "k", "v")
		expectError(t, err, ErrClosed)
	})
}

func TestUnsentWriteIsNotInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Put", succeed, noLeader)
		_, err := c.Put(t.Context(), "k", "v")
		check(t, err)
		f.mu.Lock()
		f.down = true
		f.mu.Unlock()
		_, err = c.Put(t.Context(), "k", "v")
		expectError(t, err, ErrUnavailable)
		expectMention(t, err, "127.0.0.1:1: ", "127.0.0.1:2: ", "127.0.0.1:3: ", "connection refused")
	})
}

func TestOldClusterIsReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("OpenSession")
		f.on("Get", fail(codes.NotFound, nil))
		_, err := c.Get(t.Context(), "k")
		expectError(t, err, ErrNotFound)
		expect(t, len(f.received("OpenSession")), 0)
		_, err = c.Put(t.Context(), "k", "v")
		expectError(t, err, ErrUnsupported)
		expectMention(t, err, "cluster version 5", "client port")
		expect(t, f.members("OpenSession"), "[0 1 2]")
		expect(t, len(f.received("Put")), 0)
	})
}

func TestOnlyLongSilenceCostsAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Get", hang)
		for range 5 {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			_, err := c.Get(ctx, "k")
			cancel()
			expectError(t, err, ErrUnavailable)
		}
		expect(t, f.members("Get"), "[0 0 0 0 1]")
	})
}

func TestTimeoutCoversTheWholeWrite(t *testing.T) {
	for _, timeout := range []time.Duration{1500 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f, c := newFake(t, WithTimeout(timeout))
			f.on("OpenSession", after(time.Second, succeed))
			f.on("Put", hang)
			start := time.Now()
			_, err := c.Put(t.Context(), "k", "v")
			expectError(t, err, ErrOutcomeUnknown, context.DeadlineExceeded)
			expect(t, time.Since(start), timeout)
		})
	}
}

func TestSlowClusterStillCompletesCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Get", after(4500*time.Millisecond, succeed))
		_, err := c.Get(t.Context(), "k")
		check(t, err)
		expect(t, len(f.received("Get")), 3)
	})
}

func TestAttemptLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t, WithTimeout(time.Hour))
		limits := make(chan time.Duration, 7)
		f.on("Get", func(c call) error {
			deadline, _ := c.Context().Deadline()
			if limits <- time.Until(deadline); len(limits) == cap(limits) {
				return succeed(c)
			}
			return hang(c)
		})
		_, err := c.Get(t.Context(), "k")
		check(t, err)
		for _, seconds := range []time.Duration{2, 2, 8, 16, 32, 64, 64} {
			expect(t, <-limits, seconds*time.Second)
		}
	})
}

func TestEndpointThatIsNoClientPortIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Get", fail(codes.Unimplemented, nil), succeed)
		_, err := c.Get(t.Context(), "k")
		check(t, err)
		expect(t, f.members("Get"), "[0 1]")
	})
}

func TestOnlyLimitsThatPassAreTransient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		for reason, transient := range map[pb.ErrorDetails_Reason]bool{
			pb.ErrorDetails_REASON_OVERLOADED: true, pb.ErrorDetails_REASON_UNSPECIFIED: false,
		} {
			f.on("Get", reject(codes.ResourceExhausted, reason))
			_, err := c.Get(t.Context(), "k")
			expectError(t, err, ErrLimitExceeded)
			expect(t, []any{IsTransient(err), reasonOf(err)}, []any{transient, reason})
		}
	})
}

func TestTokens(t *testing.T) {
	login := func(token string) step { return send(&pb.AuthenticateResponse{Token: token}) }
	for _, test := range []struct {
		name         string
		logins, gets []step
		want         []error
		tokens       string
	}{
		{"expired", []step{login("a"), login("b")}, []step{tokenExpired, succeed}, nil, `["Bearer a" "Bearer b"]`},
		{"always rejected", []step{login("a")}, []step{tokenExpired}, []error{ErrUnauthenticated}, `["Bearer a" "Bearer a"]`},
		{"wrong password", []step{fail(codes.Unauthenticated, nil), login("a")}, nil, []error{ErrUnauthenticated}, `[]`},
		{"enabled later", []step{fail(codes.FailedPrecondition, nil), broken, login("a")}, []step{tokenExpired, succeed}, nil, `["" "Bearer a"]`},
	} {
		inFakeTime(t, test.name, func(t *testing.T) {
			f, c := newFake(t, WithUser("u"), WithPassword("p"))
			f.on("Authenticate", test.logins...)
			f.on("Get", test.gets...)
			_, err := c.Get(t.Context(), "k")
			expectError(t, err, test.want...)
			var tokens []string
			for _, get := range f.received("Get") {
				tokens = append(tokens, get.token)
			}
			expect(t, fmt.Sprintf("%q", tokens), test.tokens)
		})
	}
	inFakeTime(t, "meant for another server", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Get", succeed)
		_, err := c.Get(metadata.AppendToOutgoingContext(t.Context(), "authorization", "secret"), "k")
		check(t, err)
		expect(t, f.received("Get")[0].token, "")
	})
	inFakeTime(t, "rotated file", func(t *testing.T) {
		file := fileWith(t, "\ufeffold\r\n")
		f, c := newFake(t, WithTokenFile(file))
		f.on("Get", step(func(call) error { return os.WriteFile(file, []byte("new\n"), 0o600) }).then(tokenExpired), succeed)
		_, err := c.Get(t.Context(), "k")
		check(t, err)
		expect(t, f.received("Get")[0].token+", "+f.received("Get")[1].token, "Bearer old, Bearer new")
	})
}
