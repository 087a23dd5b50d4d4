package tenure

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// sharesNodeClock says that now reads the clock by which a node on this host takes deadlines.
const sharesNodeClock = true

// now reads CLOCK_BOOTTIME. Go's own clock stands still during a suspend, while leases expire.
func now() time.Duration {
	const clockBoottime = 7
	var t syscall.Timespec
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano())
}

// clockOffset returns how far this process's time namespace is ahead of the host's.
var clockOffset = sync.OnceValue(func() time.Duration {
	text, _ := os.ReadFile("/proc/self/timens_offsets") // absent without time namespaces
	_, numbers, _ := strings.Cut(string(text), "boottime")
	var seconds, nanoseconds time.Duration
	fmt.Sscan(numbers, &seconds, &nanoseconds)
	return seconds*time.Second + nanoseconds
})
