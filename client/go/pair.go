package kvd

import (
	"strconv"
	"unsafe"

	pb "kvd/v1"
)

// A Revision is a point in a cluster's history. It carries the cluster's ID, because its number means something
// else after a restore. Keep both fields if you store one.
type Revision struct {
	Number  int64
	Cluster uint64 // 0 before cluster version 5.
}

// String returns the number.
func (r Revision) String() string { return strconv.FormatInt(r.Number, 10) }

// A Pair is a key with its value and metadata.
type Pair struct {
	Key, Value string
	Revision   Revision // Of the most recent put. Pass it to [IfRevision].
	Created    Revision // Of the put that created the key.
	Version    int64    // The number of puts since the key was created, starting at 1.
	Expires    bool     // Whether the key has a TTL or a lease.
}

// pairOf takes over the memory of p.
func pairOf(p *pb.Pair, cluster uint64) Pair {
	return Pair{
		Key:      textIn(p.GetKey()),
		Value:    textIn(p.GetValue()),
		Revision: Revision{p.GetModRevision(), cluster},
		Created:  Revision{p.GetCreateRevision(), cluster},
		Version:  p.GetVersion(),
		Expires:  p.GetExpires(),
	}
}

// textIn and bytesOf avoid copying large values. That is safe because nothing changes a message's bytes, neither
// after gRPC has decoded them nor while it encodes them.
func textIn(b []byte) string  { return unsafe.String(unsafe.SliceData(b), len(b)) }
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }
