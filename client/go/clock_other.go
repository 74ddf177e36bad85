//go:build !linux

package kvd

import "time"

// otherClocks returns the wall clock, which keeps running during a suspension. If it is set forward, a lease may be
// given up early, which is safe.
func otherClocks() [2]time.Duration { return [2]time.Duration{time.Duration(time.Now().UnixNano())} }
