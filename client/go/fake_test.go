package kvd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "kvd/v1"
)

const (
	testCluster = 7
	maxStreams  = 8 // For each connection.
)

func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "KVCTL_") {
			os.Unsetenv(name)
		}
	}
	m.Run()
}

// inFakeTime runs a subtest in which time only passes when every goroutine is blocked.
func inFakeTime(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// A call is a request that the fake has received.
type call struct {
	grpc.ServerStream
	member  int // Counted from 0.
	request proto.Message
	token   string
}

type step func(call) error

// A fake is an in-memory cluster that plays a script for each method.
type fake struct {
	mu      sync.Mutex
	scripts map[string][]step
	calls   map[string][]call
	down    bool // Whether connections are refused.
	dials   int
}

// newFake returns a client of three fake members. No socket is opened for their addresses.
func newFake(t *testing.T, settings ...Setting) (*fake, *Client) {
	f := &fake{scripts: map[string][]step{}, calls: map[string][]call{}}
	f.on("OpenSession", func(c call) error {
		return c.SendMsg(&pb.OpenSessionResponse{Session: fmt.Append(nil, "s", len(f.received("OpenSession")))})
	})
	f.on("GrantLease", func(c call) error {
		return c.SendMsg(&pb.GrantLeaseResponse{LeaseId: int64(len(f.received("GrantLease"))), TtlSeconds: 9, ClusterId: testCluster})
	})
	f.on("RenewLease", renewed)
	f.on("RevokeLease", succeed)
	f.on("BatchGet", succeed)
	f.on("Watch", send(changes(5)).then(hang))
	listeners := map[string]*bufconn.Listener{}
	for member := range 3 {
		listener := bufconn.Listen(1 << 16)
		listeners[fmt.Sprint("127.0.0.1:", member+1)] = listener
		server := grpc.NewServer(grpc.MaxConcurrentStreams(maxStreams),
			grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}),
			grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return f.serve(member, s) }))
		go server.Serve(listener)
		t.Cleanup(server.Stop)
	}
	dial := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		f.mu.Lock()
		f.dials++
		down := f.down
		f.mu.Unlock()
		if down {
			return nil, errors.New("connection refused")
		}
		return listeners[address].DialContext(ctx)
	})
	c, err := Connect("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3", append(settings, withDialOption(dial))...)
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return f, c
}

func withDialOption(option grpc.DialOption) Setting {
	return func(s *settings) error { s.dialOptions = append(s.dialOptions, option); return nil }
}

// on sets what a method's next calls do. The last step repeats.
func (f *fake) on(method string, steps ...step) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.scripts[method] = steps
}

func (f *fake) received(method string) []call {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.calls[method]
}

// members returns which member got each call of a method.
func (f *fake) members(method string) (members []int) {
	for _, c := range f.received(method) {
		members = append(members, c.member)
	}
	return members
}

func (f *fake) serve(member int, stream grpc.ServerStream) error {
	fullName, _ := grpc.MethodFromServerStream(stream)
	method := path.Base(fullName)
	input := pb.File_kvd_v1_kv_proto.Services().Get(0).Methods().ByName(protoreflect.Name(method)).Input()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(input.FullName())
	if err != nil {
		return err
	}
	c := call{stream, member, kind.New().Interface(), strings.Join(metadata.ValueFromIncomingContext(stream.Context(), "authorization"), ",")}
	if err := stream.RecvMsg(c.request); err != nil {
		return err
	}
	f.mu.Lock()
	f.calls[method] = append(f.calls[method], c)
	script := f.scripts[method]
	if len(script) > 1 {
		f.scripts[method] = script[1:]
	}
	f.mu.Unlock()
	if len(script) == 0 {
		return status.Error(codes.Unimplemented, "unknown method")
	}
	return script[0](c)
}

func send(messages ...proto.Message) step {
	return func(c call) error {
		for _, message := range messages {
			if err := c.SendMsg(message); err != nil {
				return err
			}
		}
		return nil
	}
}

// then runs next after s has sent its responses.
func (s step) then(next step) step {
	return func(c call) error {
		if err := s(c); err != nil {
			return err
		}
		return next(c)
	}
}

func fail(code codes.Code, details *pb.ErrorDetails) step {
	return func(c call) error {
		if details != nil {
			encoded, _ := proto.Marshal(details)
			c.SetTrailer(metadata.Pairs("kvd-error-bin", string(encoded)))
		}
		return status.Errorf(code, "scripted %v", code)
	}
}

func reject(code codes.Code, reason pb.ErrorDetails_Reason) step {
	return fail(code, &pb.ErrorDetails{Reason: reason, Outcome: pb.ErrorDetails_OUTCOME_NOT_APPLIED})
}

func hang(c call) error {
	<-c.Context().Done()
	return c.Context().Err()
}

var (
	succeed        = send(&pb.OpenSessionRequest{}) // An empty message is a valid response of any method.
	renewed        = send(&pb.RenewLeaseResponse{TtlSeconds: 9, ClusterId: testCluster})
	broken         = fail(codes.Unavailable, nil)
	noLeader       = reject(codes.Unavailable, pb.ErrorDetails_REASON_NO_LEADER)
	rateLimited    = reject(codes.ResourceExhausted, pb.ErrorDetails_REASON_RATE_LIMITED)
	lockHeld       = reject(codes.FailedPrecondition, pb.ErrorDetails_REASON_LOCK_HELD)
	denied         = reject(codes.PermissionDenied, pb.ErrorDetails_REASON_PERMISSION_DENIED)
	tokenExpired   = reject(codes.Unauthenticated, pb.ErrorDetails_REASON_TOKEN_INVALID)
	sessionExpired = reject(codes.Aborted, pb.ErrorDetails_REASON_SESSION_EXPIRED)
	compacted      = reject(codes.OutOfRange, pb.ErrorDetails_REASON_COMPACTED)
	leaseNotFound  = reject(codes.NotFound, pb.ErrorDetails_REASON_LEASE_NOT_FOUND)
	conditionFails = fail(codes.FailedPrecondition, &pb.ErrorDetails{Reason: pb.ErrorDetails_REASON_CONDITION_FAILED,
		Outcome: pb.ErrorDetails_OUTCOME_NOT_APPLIED, IsFinal: new(true)})
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// expect compares printed forms, which keeps expectations short.
func expect(t testing.TB, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// expectError checks that err matches the wanted errors of this package, and no others.
func expectError(t testing.TB, err error, want ...error) {
	t.Helper()
	if (err == nil) != (len(want) == 0) {
		t.Fatalf("got %v, want %v", err, want)
	}
	for _, kind := range append([]error{ErrOutcomeUnknown, ErrUnavailable, ErrConditionFailed, ErrCompacted, ErrNotFound,
		ErrLeaseLost, ErrLockLost, ErrLockHeld, ErrUnauthenticated, ErrPermissionDenied, ErrInvalidRequest,
		ErrLimitExceeded, ErrUnsupported, ErrClosed}, want...) {
		if wanted := errors.Is(errors.Join(want...), kind); errors.Is(err, kind) != wanted {
			t.Fatalf("errors.Is(%q, %q) should be %v", err, kind, wanted)
		}
	}
}

func expectMention(t testing.TB, err error, facts ...string) {
	t.Helper()
	for _, fact := range facts {
		if err == nil || !strings.Contains(err.Error(), fact) {
			t.Fatalf("the error %q doesn't mention %q", err, fact)
		}
	}
}
