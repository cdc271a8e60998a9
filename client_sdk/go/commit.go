package millstream

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// A coordinator rejects larger commits.
const commitOffsetsMax = 25_000

// Commit marks all records that Poll has returned as processed, commits the position of each
// partition, and waits for the result. The position follows the last returned record, or is the
// target of a later seek. In a [Hook], Commit marks nothing, and commits only the processed records.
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
		if !m.inHook {
			p.processed = p.position
		}
		if p.processed.known {
			offsets = append(offsets, p.request(p.processed))
		}
	}
	return m.await(ctx, m.enqueue(offsets))
}

// CommitRecords commits records that Poll has returned, and waits for the result. A record stands
// for all earlier records of its partition, so process each partition in order. Any goroutine may
// call it. The client needs WithAutoCommit(0), because automatic commits include every record that
// an earlier Poll has returned.
//
// CommitRecords never lowers an offset. It ignores a record whose partition was revoked, lost or
// moved by a seek after Poll returned it. The partition's next owner receives that record again.
func (c *Client) CommitRecords(ctx context.Context, records ...Record) error {
	m := c.consumer.member
	if m == nil || m.cluster.autoCommit > 0 {
		return newError("INVALID_CONFIG", "CommitRecords needs a client that was created with WithGroup and WithAutoCommit(0)")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return closedError()
	}
	m.checkSession()
	ends := map[*cursor]position{}
	for _, r := range records {
		switch p := r.origin.cursor; {
		case p == nil:
			return newError("INVALID_REQUEST", "CommitRecords needs records that Poll has returned")
		case m.cursors[p.TopicPartition] != p || p.stage > revoking || p.restarts != r.origin.restarts:
		case r.Offset >= ends[p].offset:
			ends[p] = position{true, r.Offset + 1, int64(r.origin.leaderEpoch)}
		}
	}
	var offsets []offsetToCommit
	for p, end := range ends {
		offsets = append(offsets, p.request(end))
	}
	err := m.await(ctx, m.enqueue(offsets))
	if own, ok := err.(*Error); ok && slices.Contains(revokedReasons, own.Reason) {
		return nil
	}
	return err
}

// A commit fails for these reasons if the partition is taken from the member meanwhile: its session
// has expired, an operator has reset the offset, or the topic was deleted.
var revokedReasons = []string{"UNKNOWN_MEMBER", "FENCED_MEMBER_EPOCH", "INVALID_COMMIT_OFFSET", "UNKNOWN_TOPIC"}

// request returns the offset to commit for a position, which is not below that of an earlier request.
func (p *cursor) request(to position) offsetToCommit {
	if to.offset >= p.requested.offset {
		p.requested = to
	}
	return offsetToCommit{p, p.requested, p.seeks}
}

// uncommitted returns an upper bound for the returned records that the group would receive again.
// Compaction and transactions leave offsets without a record.
func (p *cursor) uncommitted() int64 {
	return max(0, p.deliveredTo-max(p.deliveredFrom, p.committed.offset))
}

// commit waits in a queue of which only the first is sent, so an older offset never overtakes a newer one.
type commit struct {
	// What is not stored yet.
	offsets []offsetToCommit
	// Partitions to give up afterward.
	releases []*cursor
	// The offsets of commitStarts, which are committed again after a failure.
	starts    []offsetToCommit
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

// commitStarts commits the positions for which fetching waits.
func (m *member) commitStarts(clock *alarm) {
	var offsets []offsetToCommit
	for _, p := range m.cursors {
		if p.awaitsCommit && p.position.known && p.stage <= reading && clock.due(p.retry.at) {
			offsets = append(offsets, offsetToCommit{p, p.position, p.seeks})
		}
	}
	if offsets != nil {
		c := m.enqueue(offsets)
		c.automatic, c.starts = true, slices.Clone(offsets)
	}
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
	if !slices.ContainsFunc(m.commits, func(c *commit) bool { return c.starts != nil }) {
		m.commitStarts(clock)
	}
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

// portion returns the offsets of the next request.
func (c *commit) portion() []offsetToCommit { return c.offsets[:min(len(c.offsets), commitOffsetsMax)] }

func (m *member) sendCommit(c *commit) {
	request := &pb.SessionCommit{MemberId: m.id, MemberEpoch: m.epoch}
	for _, o := range c.portion() {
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
	if len(results) != len(c.portion()) {
		m.finishCommit(newError("INTERNAL", "the coordinator's response omits a partition"))
		return
	}
	var again []offsetToCommit
	for i, o := range c.portion() {
		switch err := resultError(results[i]); {
		case err == nil:
			o.cursor.committed, o.cursor.committedSeeks, o.cursor.awaitsCommit = o.position, o.seeks, false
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
	c.offsets, c.correlationID = append(again, c.offsets[len(results):]...), 0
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
	for _, o := range c.starts {
		if c.err != nil && o.cursor.awaitsCommit && o.cursor.stage != gone {
			if c.err.isDenial() {
				m.report(c.err)
				o.cursor.retry.denied(c.err)
			} else {
				o.cursor.retry.failed(c.err)
			}
		}
	}
	if c.starts != nil {
		m.wake.ring() // other starts may have waited for this commit
	}
	if c.releases != nil {
		m.drop(c.releases...)
		m.reconcile()
	}
	close(c.done)
}
