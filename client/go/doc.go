// Package kvd is the client library for kvd, a replicated key-value store.
//
//	kv, err := kvd.Connect("host1,host2,host3")
//	if err != nil {
//		return err
//	}
//	defer kv.Close()
//	visits, err := kv.Increment(ctx, "/app/visits", 1)
//
// A [Client] moves to another member when one fails or hangs, retries each call until its deadline, and applies
// each write at most once. A context without a deadline gets the client's timeout, except for watching and for
// waiting for a lock.
//
// Test errors with [errors.Is]. A write that fails with [ErrOutcomeUnknown] may have been applied, and a write that
// fails with any other error was not.
//
// Keys and values are strings, which can hold any bytes. Writes, leases and locks need cluster version 5, which
// means kvd 0.5 or later on all members.
package kvd

//go:generate sh -c "protoc -I ../../proto --plugin=protoc-gen-go=$(go tool -n protoc-gen-go) --plugin=protoc-gen-go-grpc=$(go tool -n protoc-gen-go-grpc) --go_out=module=kvd:. --go-grpc_out=module=kvd:. kvd/v1/kv.proto"
