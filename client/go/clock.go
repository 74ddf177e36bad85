package kvd

import "time"

// An instant is a reading of several clocks, because Go's own can be slowed down by a time daemon, and stops while
// the machine is suspended. Either would make a lease seem to last longer than it does.
type instant struct {
	monotonic time.Time
	others    [2]time.Duration
}

func now() instant { return instant{time.Now(), otherClocks()} }

// elapsed returns the time since i on the clock that has advanced most.
func (i instant) elapsed() time.Duration {
	n := now()
	return max(n.monotonic.Sub(i.monotonic), n.others[0]-i.others[0], n.others[1]-i.others[1])
}
