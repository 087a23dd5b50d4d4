package tenure

// GrantOf lets a test read the deadline of a lock.
func GrantOf(l *Lock) *Grant { return l.grant }
