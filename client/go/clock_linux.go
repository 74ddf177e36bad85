package kvd

import (
	"time"

	"golang.org/x/sys/unix"
)

func otherClocks() (readings [2]time.Duration) {
	for i, clock := range [...]int32{unix.CLOCK_MONOTONIC_RAW, unix.CLOCK_BOOTTIME} {
		var t unix.Timespec
		_ = unix.ClockGettime(clock, &t) // A clock that a sandbox doesn't offer stays at 0, so it never counts.
		readings[i] = time.Duration(t.Nano())
	}
	return readings
}
