package millstream

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// Commit commits the position of each partition, and waits for the result. The position follows the
// last record that Poll has returned, or is the target of a later seek.
//
// Commit fails if the partitions were lost since the last Poll. Their records are then redelivered
// to this or another member. If ctx is done first, the commit may still succeed.
func (c *Client) Commit(ctx context.Context) error {
	m := c.consumer.member
	if m == nil {
		return newError("INVALID_CONFIG", "Commit needs a client that was created with WithGroup")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.awaitSeeks(ctx, m.between(assigned, revoking)); err != nil {
		return err
	}
	if m.checkSession(); m.loss != nil {
		return m.loss
	}
	var offsets []offsetToCommit
	for _, p := range m.between(assigned, revoking) {
		if p.position.known {
			p.processed = p.position
			offsets = append(offsets, offsetToCommit{p, p.position, p.seeks})
		}
	}
	return m.await(ctx, m.enqueue(offsets))
}

// commit waits in a queue of which only the first is sent, so an older offset never overtakes a newer one.
type commit struct {
	// What is not stored yet.
	offsets []offsetToCommit
	// Partitions to give up afterward.
	releases  []*cursor
	automatic bool
	deadline  time.Time
	// Zero unless an answer is awaited.
	correlationID uint64
	wasSent       bool
	retry         retry
	done          chan struct{}
	err           *Error
}

type offsetToCommit struct {
	cursor *cursor
	position
	// The cursor's number of seeks when the commit was requested.
	seeks int
}

// rewinds reports whether the offset may replace a higher one. Only the first offset that is stored
// after a seek may.
func (o offsetToCommit) rewinds() bool { return o.seeks > o.cursor.committedSeeks }

func (m *member) enqueue(offsets []offsetToCommit) *commit {
	c := &commit{offsets: offsets, deadline: time.Now().Add(m.cluster.requestTimeout), done: make(chan struct{})}
	m.commits = append(m.commits, c)
	m.wake.ring()
	return c
}

// commitAutomatically commits what is processed. With automatic commits off, the commit is empty
// and only waits for those before it.
func (m *member) commitAutomatically(cursors []*cursor) *commit {
	var offsets []offsetToCommit
	for _, p := range cursors {
		o := offsetToCommit{p, p.processed, p.seeks}
		if m.cluster.autoCommit > 0 && o.known && (o.position != p.committed || o.rewinds()) {
			offsets = append(offsets, o)
		}
	}
	c := m.enqueue(offsets)
	c.automatic = true
	return c
}

// commitLast makes the last automatic commit of partitions that the member gives up.
func (m *member) commitLast(ctx context.Context, cursors []*cursor) *commit {
	if m.cluster.autoCommit > 0 {
		_ = m.awaitSeeks(ctx, cursors) // the other partitions are still worth a commit
	}
	return m.commitAutomatically(cursors)
}

func (m *member) await(ctx context.Context, c *commit) error {
	m.mu.Unlock()
	err := awaitClosed(ctx, c.done)
	m.mu.Lock()
	// Commits that nobody waits for must not pile up.
	if at := slices.Index(m.commits, c); at > 0 {
		m.commits = slices.Delete(m.commits, at, at+1)
	}
	return cmp.Or(err, c.err.orNil())
}

func (m *member) stepCommits(clock *alarm) {
	if m.cluster.autoCommit > 0 && clock.due(m.autoCommitAt) {
		if len(m.commits) == 0 {
			m.commitAutomatically(m.between(reading, revoking))
		}
		m.autoCommitAt = clock.now.Add(m.cluster.autoCommit)
		clock.due(m.autoCommitAt)
	}
	for len(m.commits) > 0 {
		c := m.commits[0]
		if c.correlationID == 0 {
			// Their next owner may be further by now.
			c.offsets = slices.DeleteFunc(c.offsets, func(o offsetToCommit) bool { return o.cursor.stage == gone })
			// One forbidden topic would fail the whole commit.
			c.offsets = slices.DeleteFunc(c.offsets, func(o offsetToCommit) bool {
				denial := m.excluded[o.cursor.Topic]
				c.err = cmp.Or(c.err, denial)
				return denial != nil
			})
		}
		switch {
		case len(c.offsets) == 0:
			m.finishCommit(nil)
		case clock.due(c.deadline):
			if c.correlationID != 0 {
				m.disconnect() // a stream has one commit under way at a time
			}
			m.finishCommit(timeoutError("the coordinator did not respond to the commit in time", cmp.Or(c.retry.last, m.retry.last), nil))
		default:
			// While the view is stale, the offsets may belong to logs that a restore has replaced.
			if m.joined && !m.seen.stale && c.correlationID == 0 && clock.due(c.retry.at) {
				m.sendCommit(c)
			}
			return
		}
	}
}

func (m *member) sendCommit(c *commit) {
	request := &pb.SessionCommit{MemberId: m.id, MemberEpoch: m.epoch}
	for _, o := range c.offsets {
		request.Offsets = append(request.Offsets, &pb.OffsetCommit{
			Topic:       o.cursor.Topic,
			TopicId:     []byte(o.cursor.topicID),
			Partition:   uint32(o.cursor.Partition),
			Offset:      uint64(o.offset),
			LeaderEpoch: o.lastEpoch(),
			Rewind:      o.rewinds(),
		})
	}
	c.correlationID, c.wasSent = m.send(&pb.SessionRequest{Kind: &pb.SessionRequest_Commit{Commit: request}}), true
}

func (m *member) commitAnswered(correlationID uint64, results []*pb.OffsetCommitResult) {
	if len(m.commits) == 0 || m.commits[0].correlationID != correlationID {
		return
	}
	c := m.commits[0]
	if len(results) != len(c.offsets) {
		m.finishCommit(newError("INTERNAL", "the coordinator's response omits a partition"))
		return
	}
	var again []offsetToCommit
	for i, o := range c.offsets {
		switch err := resultError(results[i]); {
		case err == nil:
			o.cursor.committed, o.cursor.committedSeeks = o.position, o.seeks
		case err.Retriable && err.Reason != "UNKNOWN_TOPIC": // a deleted topic does not come back
			again = append(again, o)
			c.retry.failed(err)
			// A stale epoch is normal while the group changes.
			if err.Reason != "STALE_MEMBER_EPOCH" {
				m.cluster.warnings.log("cannot commit, retrying", err, "group", m.cluster.group)
			}
		default:
			c.err = cmp.Or(c.err, err)
		}
	}
	c.offsets, c.correlationID = again, 0
}

// finishCommit ends the first commit. The error is for its offsets that are not stored yet.
func (m *member) finishCommit(err *Error) {
	c := m.commits[0]
	m.commits = slices.Delete(m.commits, 0, 1)
	if len(c.offsets) > 0 {
		own := *err
		own.Indeterminate = c.wasSent
		c.err = &own
	}
	if c.err != nil && c.automatic {
		m.cluster.warnings.log("an automatic commit failed", c.err, "group", m.cluster.group)
	}
	if c.releases != nil {
		m.drop(c.releases...)
		m.reconcile()
	}
	close(c.done)
}
