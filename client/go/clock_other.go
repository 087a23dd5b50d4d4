//go:build !linux

package tenure

import "time"

const sharesNodeClock = false

var started = time.Now()

// now reads Go's monotonic clock, which on some systems stands still during a suspend.
func now() time.Duration         { return time.Since(started) }
func clockOffset() time.Duration { return 0 }
