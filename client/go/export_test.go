package tenure

// GrantOf lets a test read the deadline of a lock.
func GrantOf(l *Lock) *Grant { return l.grant }

// OwnerOf returns the owner of a grant's lease.
func OwnerOf(g *Grant) string { return g.owner }
