package millstream

// This file holds what a client does when its cluster was restored from a backup or emptied, which
// the watch reports by raising view.restores.

const restored = "the cluster was restored from a backup or emptied"

// followRestore gives the producer a new id.
func (p *producer) followRestore(v *view) {
	if p.restores == v.restores {
		return
	}
	p.restores = v.restores
	p.identity.epochDue, p.identity.retired = true, true
	for _, r := range p.routes {
		p.disconnect(r, newError("UNAVAILABLE", restored))
	}
}

// visit says in which topic, and after how many restores, a partition last had a position.
type visit struct {
	topicID  string
	restores int
	// The position when the consumer dropped the partition.
	dropped position
}

// followRestore drops all positions: the logs may be shorter now, or hold other records.
func (c *consumer) followRestore(v *view) {
	if c.restores == v.restores {
		return
	}
	c.restores = v.restores
	if m := c.member; m != nil {
		m.disconnect()
		m.lose(newError("UNKNOWN_MEMBER", restored))
		return
	}
	for _, p := range c.between(assigned, reading) {
		if v.has(p.partitionID) {
			c.move(p, position{}, nil)
			c.startWithoutOffset(p)
		}
	}
}

// startWithoutOffset starts a partition that has no committed offset. After a restore, starting at
// the end would skip the records that were written since.
func (c *consumer) startWithoutOffset(p *cursor) {
	last, visited := c.visits[p.TopicPartition]
	switch start := c.cluster.startRule(); {
	case !visited || last.restores == c.restores || start == Earliest:
		c.startAt(p, start)
		p.awaitsCommit = c.member != nil && start == Latest
	case last.topicID != p.topicID && start == Latest:
		c.startAt(p, Earliest)
	default:
		c.stop(p, newError("OFFSET_OUT_OF_RANGE", "%s, so the position is no longer valid", restored))
	}
}
