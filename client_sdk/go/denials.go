package millstream

// This file holds what a consumer does when it lacks a permission or its login fails. It reports the
// error from one Poll, and retries the request, so that a grant or a new token takes effect.

import (
	"maps"
	"slices"
	"time"
)

const (
	// The pause before a denied request is retried. Brokers audit each denial.
	denialPause = 2 * time.Second
	// The partitions of a topic are denied one after another, and should cause one error.
	denialQuiet = denialPause / 2
	// How long a forbidden topic stays out of a member's subscription.
	exclusionTime = 5 * time.Second
)

// denials holds the errors that Poll has yet to return.
type denials struct {
	// Oldest first, each message once.
	pending []*Error
	// When each recent message was queued.
	queued map[string]time.Time
}

// add queues an error, unless the same error is pending or was queued a moment ago.
func (d *denials) add(err *Error) {
	maps.DeleteFunc(d.queued, func(_ string, at time.Time) bool { return time.Since(at) >= denialQuiet })
	_, recent := d.queued[err.Message]
	if !recent && !slices.ContainsFunc(d.pending, func(e *Error) bool { return e.Message == err.Message }) {
		d.queued[err.Message] = time.Now()
		d.pending = append(d.pending, err)
	}
}

// take removes the oldest error. It returns nil if there is none.
func (d *denials) take() *Error {
	if len(d.pending) == 0 {
		return nil
	}
	err := d.pending[0]
	d.pending = d.pending[1:]
	return err
}

func (c *consumer) report(denial *Error) {
	c.denials.add(denial)
	c.news.broadcast()
}

// reportViewDenials regularly reports why the watch is down or omits a topic. A member learns of
// forbidden topics from its coordinator.
func (c *consumer) reportViewDenials(v *view, clock *alarm) {
	var found []*Error
	if v.loginError != nil {
		found = append(found, v.loginError)
	} else if c.member == nil && len(v.denied) > 0 {
		for _, name := range c.cluster.topics {
			if err := v.denied[name]; err != nil && v.topics[name] == nil {
				found = append(found, err)
			}
		}
	}
	if found != nil && clock.due(c.viewDenialsAt) {
		for _, err := range found {
			c.report(err)
		}
		c.viewDenialsAt = clock.now.Add(denialPause)
		clock.due(c.viewDenialsAt)
	}
}

// denied handles a denial of the session. The member keeps its id, and its partitions until the
// session expires. If only one of its topics is forbidden, it joins at once without that topic.
func (m *member) denied(err *Error) {
	m.report(err)
	if topics := m.subscription(); err.ResourceType == "topic" && len(topics) > 1 && slices.Contains(topics, err.Resource) {
		m.excluded[err.Resource], m.includeAt = err, time.Now().Add(exclusionTime)
		return
	}
	clear(m.excluded)
	for len(m.commits) > 0 {
		m.finishCommit(err)
	}
	m.retry.denied(err)
}

// subscription returns the topics that are not excluded, each once.
func (m *member) subscription() []string {
	topics := slices.Compact(slices.Sorted(slices.Values(m.cluster.topics)))
	return slices.DeleteFunc(topics, func(name string) bool { return m.excluded[name] != nil })
}
