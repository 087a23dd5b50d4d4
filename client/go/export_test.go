package tenure

// GrantOf lets a test read the deadline of a lock.
func GrantOf(l *Lock) *Grant { return l.grant }

// OwnerOf returns the owner of a grant's lease.
func OwnerOf(g *Grant) string { return g.owner }

// InLine returns how many of a client's calls wait, at the node or behind those.
func InLine(c *Client) (count int) {
	c.lines.mu.Lock()
	defer c.lines.mu.Unlock()
	for _, l := range c.lines.byName {
		count += l.front + l.back.Len()
	}
	return count
}
