package kvd

import (
	"cmp"
	"time"
)

// An Option modifies a call. Each method lists the options that it takes, and fails with [ErrInvalidRequest] if it
// gets another one, or two that conflict.
type Option struct {
	name   string
	group  group
	err    error
	values options
}

// A group is a set of options that exclude each other.
type group uint

const (
	ttlGroup group = 1 << iota
	keepGroup
	leaseGroup
	conditionGroup
	fenceGroup
	limitGroup
	fromGroup
	afterGroup

	expiryGroups = ttlGroup | keepGroup | leaseGroup
)

type options struct {
	ttl              int64 // In seconds.
	keepTTL          bool
	lease            *Lease
	fence            *Lock
	condition, after *Revision
	limit            int
	from             string
}

// WithTTL deletes the key this long after the put, or sets the TTL of a lock. It must be at least one second, and is
// rounded up to whole seconds.
func WithTTL(ttl time.Duration) Option {
	seconds, err := ttlSeconds(ttl)
	return Option{"WithTTL", ttlGroup, err, options{ttl: seconds}}
}

// KeepTTL keeps the key's expiry time or lease. The put fails with [ErrNotFound] if the key doesn't exist.
func KeepTTL() Option { return Option{"KeepTTL", keepGroup, nil, options{keepTTL: true}} }

// A Holder is a [*Lease] or a [*Lock].
type Holder interface{ lease() *Lease }

// WithLease deletes the key when a lease or lock ends. The put fails with [ErrLeaseLost] if it already has.
func WithLease(holder Holder) Option {
	if holder == nil || holder.lease() == nil {
		return Option{err: invalid("the lease of WithLease is nil")}
	}
	return Option{"WithLease", leaseGroup, nil, options{lease: holder.lease()}}
}

// WithFence makes a write fail with [ErrLockLost] unless the lock is still held at the moment that the cluster
// applies it. Unlike checking [Lease.Held] first, this is safe even if the program is paused in between.
func WithFence(lock *Lock) Option {
	if lock.lease() == nil {
		return Option{err: invalid("the lock of WithFence is nil")}
	}
	return Option{"WithFence", fenceGroup, nil, options{fence: lock}}
}

// IfRevision makes a write fail with [ErrConditionFailed] unless the key was last put at this revision. The zero
// Revision, which Get returns for a missing key, means that the key must not exist.
func IfRevision(revision Revision) Option {
	return Option{"IfRevision", conditionGroup, nil, options{condition: &revision}}
}

// IfAbsent makes a write fail with [ErrConditionFailed] if the key exists.
func IfAbsent() Option {
	return Option{"IfAbsent", conditionGroup, nil, options{condition: &Revision{}}}
}

// Limit makes a scan return at most n keys.
func Limit(n int) Option {
	if n < 1 {
		return Option{err: invalid("Limit needs at least 1, not %d", n)}
	}
	return Option{"Limit", limitGroup, nil, options{limit: n}}
}

// From makes a scan skip the keys that sort before key. To continue after a key, append "\x00" to it.
func From(key string) Option { return Option{"From", fromGroup, nil, options{from: key}} }

// After makes a watch start with the changes after a revision, such as that of a scan.
func After(revision Revision) Option {
	return Option{"After", afterGroup, nil, options{after: &revision}}
}

func ttlSeconds(ttl time.Duration) (int64, error) {
	if ttl < time.Second {
		return 0, invalid("a TTL must be at least 1s, not %v", ttl)
	}
	return int64((ttl-1)/time.Second) + 1, nil
}

// combine checks the options of a method, and merges them.
func combine(method string, allowed group, given []Option) (o options, err error) {
	for i, option := range given {
		if option.err != nil {
			return o, option.err
		}
		if option.group&allowed == 0 {
			return o, invalid("%s doesn't take %s", method, cmp.Or(option.name, "an empty Option"))
		}
		for _, earlier := range given[:i] {
			if earlier.group == option.group || earlier.group&expiryGroups != 0 && option.group&expiryGroups != 0 {
				return o, invalid("%s can't take both %s and %s", method, earlier.name, option.name)
			}
		}
		v := option.values
		o = options{cmp.Or(o.ttl, v.ttl), o.keepTTL || v.keepTTL, cmp.Or(o.lease, v.lease), cmp.Or(o.fence, v.fence),
			cmp.Or(o.condition, v.condition), cmp.Or(o.after, v.after), cmp.Or(o.limit, v.limit), cmp.Or(o.from, v.from)}
	}
	return o, nil
}
