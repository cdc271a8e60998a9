package millstream

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// member keeps a consumer in its group. It talks to any broker, which passes the stream on to the
// coordinator. A broken stream ends nothing: the partitions stay until the session is over.
type member struct {
	*consumer
	id                                string
	epoch                             uint32
	sessionTimeout, heartbeatInterval time.Duration
	// Counted from when the last answered heartbeat was sent, so the member stops before the
	// coordinator gives its partitions away (invariant 25). Zero without a session.
	sessionEnd  time.Time
	heartbeatAt time.Time
	polled      time.Time
	// It does not want to be in the group: Poll is overdue, or has failed for good.
	away bool
	// The reason is that Poll is overdue.
	overdue bool
	// The commit that precedes leaving for that reason. A Poll during it keeps the member in the group.
	overdueCommit *commit
	// Why the records of the last Poll cannot be committed.
	loss *Error
	// Close has made its last commit.
	closed bool
	// The denials of the topics that are left out of the subscription, and when to try those again.
	excluded  map[string]*Error
	includeAt time.Time

	stream          *stream
	joined, leaving bool
	retry           retry
	correlationID   uint64
	// When the unanswered messages other than commits were sent, by correlation id.
	sent map[uint64]time.Time

	commits      []*commit
	autoCommitAt time.Time
}

func (m *member) step(clock *alarm) {
	m.checkSession()
	clock.due(m.sessionEnd)
	if m.waiting {
		m.polled = clock.now
	}
	if !m.away && m.overdueCommit == nil && clock.due(m.polled.Add(m.cluster.pollInterval)) {
		m.overdueCommit = m.commitAutomatically(m.between(reading, revoking))
	}
	m.stepCommits(clock)
	if m.overdueCommit != nil && !slices.Contains(m.commits, m.overdueCommit) {
		m.away, m.overdue, m.overdueCommit = true, true, nil
		m.lose(newError("UNKNOWN_MEMBER", "Poll was not called for %v (max.poll.interval.ms), so the client left its group and uncommitted records will be delivered again: poll more often or raise WithMaxPollInterval", m.cluster.pollInterval))
	}
	switch {
	case m.stream == nil:
		if !m.away && clock.due(m.retry.at) {
			m.join()
		}
	case !m.joined || m.leaving:
	case m.away:
		m.sendLeave()
	case clock.due(m.heartbeatAt):
		heartbeat := &pb.Heartbeat{MemberId: m.id, MemberEpoch: m.epoch, Owned: m.owned()}
		if len(m.excluded) > 0 && !clock.now.Before(m.includeAt) {
			clear(m.excluded)
			heartbeat.Topics = m.subscription()
		}
		m.sent[m.send(&pb.SessionRequest{Kind: &pb.SessionRequest_Heartbeat{Heartbeat: heartbeat}})] = clock.now
		m.heartbeatAt = clock.now.Add(m.heartbeatInterval)
		clock.due(m.heartbeatAt)
	}
	patience := m.cluster.requestTimeout
	if !m.sessionEnd.IsZero() {
		patience = m.sessionTimeout / 3 // leaves time to save the session by another broker
	}
	for _, at := range m.sent {
		if clock.due(at.Add(patience)) {
			m.broken(newError("TIMED_OUT", "the coordinator did not respond through %s", m.stream.address))
			break
		}
	}
}

func (m *member) notePoll() {
	m.checkSession()
	m.polled, m.loss, m.overdueCommit = time.Now(), nil, nil
	if m.away {
		m.away, m.overdue = false, false
		m.wake.ring()
	}
}

// checkSession comes before every use of the partitions: after a pause of the process, timers are late.
func (m *member) checkSession() {
	if !m.sessionEnd.IsZero() && !time.Now().Before(m.sessionEnd) {
		m.disconnect()
		m.lose(newError("UNKNOWN_MEMBER", "the group session timed out"))
	}
}

// lose drops all partitions without a commit.
func (m *member) lose(err *Error) {
	if names := namesOf(m.between(reading, revoking)); names != nil {
		m.lost, m.loss = append(m.lost, names...), err
		m.cluster.logger.Warn("millstream: lost the partitions of the group", "group", m.cluster.group, "error", err.Message)
	}
	m.target, m.sessionEnd = nil, time.Time{}
	m.drop(m.between(assigned, releasing)...)
	for len(m.commits) > 0 {
		m.finishCommit(err)
	}
	m.news.broadcast()
}

func (m *member) owned() []*pb.TopicPartitions { return byTopic(m.between(assigned, releasing)) }

func byTopic(cursors []*cursor) []*pb.TopicPartitions {
	topics := map[string]*pb.TopicPartitions{}
	for _, p := range cursors {
		if topics[p.topicID] == nil {
			topics[p.topicID] = &pb.TopicPartitions{Topic: p.Topic, TopicId: []byte(p.topicID)}
		}
		topics[p.topicID].Partitions = append(topics[p.topicID].Partitions, uint32(p.Partition))
	}
	return slices.Collect(maps.Values(topics))
}

func (m *member) send(request *pb.SessionRequest) (correlationID uint64) {
	m.correlationID++
	request.CorrelationId = m.correlationID
	m.stream.send(request)
	return m.correlationID
}

func (m *member) join() {
	c := m.cluster
	m.stream = openStream(c, c.anyBroker(), pb.GroupCoordinatorService_Session_FullMethodName, &m.mu, m.wake, m.received, m.broken)
	id := m.send(&pb.SessionRequest{Kind: &pb.SessionRequest_Join{Join: &pb.Join{
		GroupId:            c.group,
		MemberId:           m.id,
		MemberEpoch:        m.epoch,
		ClientId:           c.clientID,
		Topics:             m.subscription(),
		SessionTimeoutMs:   milliseconds(c.sessionTimeout),
		RebalanceTimeoutMs: milliseconds(c.pollInterval),
		Owned:              m.owned(),
	}}})
	m.sent = map[uint64]time.Time{id: time.Now()}
}

func (m *member) sendLeave() {
	leave := &pb.Leave{MemberId: m.id, PollIntervalExceeded: m.overdue}
	m.sent[m.send(&pb.SessionRequest{Kind: &pb.SessionRequest_Leave{Leave: leave}})] = time.Now()
	m.leaving, m.id, m.epoch = true, "", 0
}

func (m *member) received(response *pb.SessionResponse) {
	defer m.wake.ring()
	if m.checkSession(); m.stream == nil || m.leaving && response.GetLeft() == nil {
		return
	}
	switch kind := response.Kind.(type) {
	case *pb.SessionResponse_Joined:
		m.id, m.epoch, m.joined, m.retry = kind.Joined.MemberId, kind.Joined.MemberEpoch, true, retry{}
		m.sessionTimeout = cmp.Or(duration(kind.Joined.SessionTimeoutMs), m.cluster.sessionTimeout)
		m.heartbeatInterval = cmp.Or(duration(kind.Joined.HeartbeatIntervalMs), m.sessionTimeout/3)
		// The assignment follows, and is answered at once.
		m.heartbeatAt = time.Now().Add(m.heartbeatInterval)
		m.renew(response.CorrelationId)
		if m.away {
			m.sendLeave()
		}
	case *pb.SessionResponse_HeartbeatAck:
		// Its epoch may belong to an assignment that is still on its way.
		m.renew(response.CorrelationId)
	case *pb.SessionResponse_Assignment:
		m.epoch, m.target = kind.Assignment.MemberEpoch, map[partitionID]bool{}
		for _, topic := range kind.Assignment.Partitions {
			for _, n := range topic.Partitions {
				m.target[partitionID{TopicPartition{topic.Topic, int(n)}, string(topic.TopicId)}] = true
			}
		}
		m.reconcile()
	case *pb.SessionResponse_CommitResult:
		m.commitAnswered(response.CorrelationId, kind.CommitResult.Results)
	case *pb.SessionResponse_Left:
		m.disconnect()
	}
}

func (m *member) renew(correlationID uint64) {
	if at, ok := m.sent[correlationID]; ok {
		m.sessionEnd = at.Add(m.sessionTimeout)
		maps.DeleteFunc(m.sent, func(id uint64, _ time.Time) bool { return id <= correlationID })
	}
}

func (m *member) broken(err *Error) {
	m.cluster.avoid(m.stream.address)
	m.disconnect()
	switch {
	case err.Reason == "UNKNOWN_MEMBER" || err.Reason == "FENCED_MEMBER_EPOCH":
		m.id, m.epoch = "", 0
		m.lose(err)
	case err.isDenial():
		m.denied(err)
		return
	case !err.transient():
		m.away, m.failure = true, cmp.Or(m.failure, err)
		m.lose(err)
	case m.retry.last != nil:
		m.cluster.warnings.log("cannot reach the group coordinator, retrying", err, "group", m.cluster.group)
	}
	m.retry.failed(err)
}

func (m *member) disconnect() {
	if m.stream != nil {
		m.stream.close()
	}
	m.stream, m.sent, m.joined, m.leaving = nil, nil, false, false
	if len(m.commits) > 0 {
		m.commits[0].correlationID = 0 // to be repeated first on the next stream
	}
	m.news.broadcast()
	m.wake.ring()
}

// leave commits for the last time and gives up all partitions.
func (c *consumer) leave(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.member
	if m == nil {
		c.drop(c.between(assigned, releasing)...)
		return nil
	}
	err := m.await(ctx, m.commitLast(ctx, c.between(reading, revoking)))
	var uncommitted int64
	for _, p := range c.cursors {
		uncommitted += p.uncommitted()
	}
	if uncommitted > 0 {
		c.cluster.logger.Warn(fmt.Sprintf("millstream: the client closed with up to %d delivered records that are not committed, "+
			"so the group will receive them again: call Commit() before Close if they were processed", uncommitted), "group", c.cluster.group)
	}
	c.drop(c.between(assigned, releasing)...)
	m.away, m.closed = true, true
	m.lose(closedError())
	c.wake.ring()
	// Leaving only spares the others the wait for the session's end, so it may fail.
	ctx, cancel := context.WithTimeout(ctx, c.cluster.sessionTimeout/3)
	defer cancel()
	for m.stream != nil && c.news.wait(ctx, &c.mu) == nil {
	}
	m.loss = closedError()
	return err
}
