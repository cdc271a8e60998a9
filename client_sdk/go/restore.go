package millstream

// This file holds what a client does when its cluster was restored from a backup or emptied, which
// the watch reports by raising view.restores.

const restored = "the cluster was restored from a backup or emptied"

// followRestore gives the producer a new id, and moves waiting records to the topics that now have
// their topics' names.
func (p *producer) followRestore(v *view) {
	if p.restores != v.restores {
		p.restores = v.restores
		p.identity.epochDue, p.identity.retired = true, true
		for _, r := range p.routes {
			p.disconnect(r, newError("UNAVAILABLE", restored))
		}
		for name, t := range p.topics {
			if v.topics[name] == nil && p.displaced[name] == nil {
				if !t.hasBatches() {
					delete(p.topics, name)
					continue
				}
				p.cluster.goroutines.Go(func() { p.recreate(name) })
			}
			p.displaced[name] = t
		}
	}
	for name, t := range p.displaced {
		if v.topics[name] != nil {
			p.rebind(t, v)
			delete(p.displaced, name)
		}
	}
}

// recreate has a missing topic created as for a first send, or fails the records that wait for it.
func (p *producer) recreate(name string) {
	err := p.cluster.findTopic(p.cluster.life, name)
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.displaced[name]; t != nil && err != nil {
		own := *err
		own.Message = restored + ": " + err.Message
		for _, q := range t.queues {
			p.failQueue(q, &own)
		}
		delete(p.displaced, name)
		delete(p.topics, name)
		p.wake.ring()
	}
}

func (p *producer) rebind(t *topicQueues, v *view) {
	topic := v.topics[t.topic.Name]
	kept := min(len(t.queues), len(topic.Partitions))
	for _, q := range t.queues[kept:] {
		p.failQueue(q, newError("UNKNOWN_PARTITION", "%s, and %v no longer exists", restored, q.TopicPartition))
	}
	t.view, t.topic, t.queues, t.sticky = nil, topic, t.queues[:kept], t.sticky%kept
	for _, q := range t.queues {
		if q.topicID == string(topic.TopicId) {
			continue
		}
		q.topicID = string(topic.TopicId)
		for _, b := range q.batches {
			if b.number.ID != 0 {
				b.needsEpoch, p.identity.epochDue = true, true
			}
		}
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
	switch start := c.cluster.start; {
	case !visited || last.restores == c.restores || start == Earliest:
		c.startAt(p, start)
	case last.topicID != p.topicID && start == Latest:
		c.startAt(p, Earliest)
	default:
		c.stop(p, newError("OFFSET_OUT_OF_RANGE", "%s, so the position is no longer valid", restored))
	}
}
