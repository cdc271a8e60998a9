package millstream

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"millstream.dev/sdk/go/internal/batch"
	pb "millstream.dev/sdk/go/millstream/v1"
)

// consumer is the reading half of a client. One lock guards it, its cursors and its member.
type consumer struct {
	cluster *cluster
	// For the hooks.
	client *Client
	wake   bell
	// Held during Poll, so that hooks never overlap.
	turn chan struct{}

	mu sync.Mutex
	// Something happened that Poll, New or Close may wait for.
	news    condition
	cursors map[TopicPartition]*cursor
	// The partitions that it should have.
	target map[partitionID]bool
	// The view that was last searched for the topics.
	seen *view
	// The restores of the cluster that were followed.
	restores int
	visits   map[TopicPartition]visit
	// Cursors with pushes, in the order in which they get their turn.
	ready     []*cursor
	sources   map[string]*source
	token     uint64
	lookingUp bool
	// Poll waits for records.
	waiting bool
	// A hook is running.
	inHook bool
	// Partitions that OnLost has to be told of.
	lost []TopicPartition
	// Nil without a group.
	member  *member
	denials denials
	// When to report the denials in the view again.
	viewDenialsAt time.Time
	// Why Poll fails from now on.
	failure *Error
}

// position is the place of the next record to read.
type position struct {
	known  bool
	offset int64
	// Leader epoch of the record before, or -1. With it a broker notices that its log was cut.
	epoch int64
}

func (p position) lastEpoch() *uint32 {
	if p.epoch < 0 {
		return nil
	}
	return new(uint32(p.epoch))
}

// cursor is the state of a partition that the consumer has.
type cursor struct {
	partitionID
	stage stage
	// After the records that Poll returned, that the program is done with, and that the group knows of.
	position, processed, committed position
	// The offsets from the first record that Poll returned to after the last one.
	deliveredFrom, deliveredTo int64
	// Counts the moves after which the records that Poll returned no longer describe the progress.
	restarts uint32
	// The furthest position that the program has asked to commit since then.
	requested position
	// The position is the log end offset at the group's first start. Nothing is fetched until it is
	// committed, because a later start would look up a later offset and skip the records between.
	awaitsCommit bool
	// How to find a position that is not known. Nil: ask the group.
	query *pb.Position
	// The query is the target of a seek.
	seeking bool
	// How often the program has sought, and how often it had when it reached the committed position.
	seeks, committedSeeks int
	// Changes with every move, so that late pushes and look-ups can be dropped.
	token uint64
	retry retry
	// Why Poll fails until the next seek.
	failure *Error

	// Nil while the partition is on no stream.
	source *source
	leader leader
	pushes []*push
	// The batch of the first push that is partly returned.
	reader *batch.Reader
}

func newConsumer(client *Client) *consumer {
	c := &consumer{
		cluster: client.cluster,
		client:  client,
		wake:    newBell(),
		turn:    make(chan struct{}, 1),
		cursors: map[TopicPartition]*cursor{},
		sources: map[string]*source{},
		visits:  map[TopicPartition]visit{},
		denials: denials{queued: map[string]time.Time{}},
	}
	if c.cluster.group != "" {
		c.member = &member{consumer: c, polled: time.Now(), excluded: map[string]*Error{}}
	}
	return c
}

// start waits for the starting offsets, so that without a group Latest means the time of New.
func (c *consumer) start(ctx context.Context) *Error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.cluster.topics) == 0 {
		c.failure = newError("INVALID_CONFIG", "Poll needs a client that was created with WithTopics")
		return nil
	}
	c.step(c.cluster.view.Load(), &alarm{now: time.Now()})
	c.cluster.drive(&c.mu, c.wake, c.step)
	// A leader that is not ready yet, as in a new topic, is asked again.
	awaited := func(p *cursor) bool {
		return p.query.GetLatest() && p.failure == nil &&
			(p.retry.last == nil || p.retry.last.transient() && c.seen.leader(p.partitionID).address != "")
	}
	for c.lookingUp || c.member == nil && !c.seen.stale && slices.ContainsFunc(c.between(assigned, assigned), awaited) {
		if err := c.news.wait(ctx, &c.mu); err != nil {
			return timeoutError("no broker returned the starting offsets in time", nil, err)
		}
	}
	return nil
}

func (c *consumer) step(v *view, clock *alarm) {
	if v != c.seen {
		c.followRestore(v)
		c.followTopics(v)
	}
	c.reportViewDenials(v, clock)
	if c.member != nil {
		c.member.step(clock)
	}
	// Nothing starts to be read until the watch has said whether the positions are still valid.
	if !v.stale {
		c.lookUpPositions(clock)
		c.fetch(v, clock)
	}
}

// stop makes Poll fail, because going on would skip records.
func (c *consumer) stop(p *cursor, err *Error) {
	c.detach(p)
	own, name := *err, p.TopicPartition
	place := name.String()
	if p.position.known {
		place += fmt.Sprint(" at offset ", p.position.offset)
	}
	own.Message, own.Partition = fmt.Sprintf("%s: %s; seek to continue", place, err.Message), &name
	p.failure = &own
	c.news.broadcast()
}
