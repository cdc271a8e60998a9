package millstream

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "millstream.dev/sdk/go/millstream/v1"
)

type (
	produceCall = pb.BrokerService_ProduceServer
	fetchCall   = pb.BrokerService_FetchServer
	sessionCall = pb.GroupCoordinatorService_SessionServer
)

var testTopicID = []byte("0123456789abcdef")

// The log end offset of every partition at the start.
const listedOffset = 7

// scriptedBroker leads the topic "t" of two partitions, and hands its streams to the test.
type scriptedBroker struct {
	pb.UnimplementedBrokerServiceServer
	pb.UnimplementedMetadataServiceServer
	pb.UnimplementedGroupCoordinatorServiceServer
	address    *net.TCPAddr
	produces   chan produceCall
	fetches    chan fetchCall
	sessions   chan sessionCall
	producerID atomic.Uint64
	// For restore.
	breakWatch, resumeWatch chan struct{}
	watchBroken             atomic.Bool
	// For recreateTopic.
	changes chan *pb.WatchClusterResponse
	// The host that it advertises.
	host string
	// The group has no committed offset.
	newGroup atomic.Bool
	// How many more look-ups fail with NOT_LEADER.
	failingLookups atomic.Int32
	// A look-up by time finds no record, and then one is appended.
	appended atomic.Uint64
	// What its clients have logged.
	log logLines
}

type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	return len(line), nil
}

func (l *logLines) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(strings.Join(l.lines, ""), text)
}

func startBroker(t *testing.T, options ...grpc.ServerOption) *scriptedBroker {
	return startBrokerAt(t, must(net.Listen("tcp", "127.0.0.1:0")), "127.0.0.1", options...)
}

func startBrokerAt(t *testing.T, listener net.Listener, host string, options ...grpc.ServerOption) *scriptedBroker {
	b := &scriptedBroker{
		host:        host,
		address:     listener.Addr().(*net.TCPAddr),
		produces:    make(chan produceCall, 100),
		fetches:     make(chan fetchCall, 100),
		sessions:    make(chan sessionCall, 100),
		breakWatch:  make(chan struct{}),
		resumeWatch: make(chan struct{}),
		changes:     make(chan *pb.WatchClusterResponse),
	}
	server := grpc.NewServer(options...)
	pb.RegisterBrokerServiceServer(server, b)
	pb.RegisterMetadataServiceServer(server, b)
	pb.RegisterGroupCoordinatorServiceServer(server, b)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return b
}

func (b *scriptedBroker) client(t *testing.T, options ...Option) *Client {
	c := must(New(t.Context(), []string{b.address.String()}, append([]Option{WithLogger(slog.New(slog.NewTextHandler(&b.log, nil)))}, options...)...))
	return closeAfter(t, c)
}

func closeAfter(t *testing.T, c *Client) *Client {
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond) // the script is over
		defer cancel()
		c.Close(ctx)
	})
	return c
}

func handOver[Call grpc.ServerStream](to chan Call, call Call) error {
	to <- call
	<-call.Context().Done()
	return nil
}

func (b *scriptedBroker) Produce(call produceCall) error { return handOver(b.produces, call) }
func (b *scriptedBroker) Fetch(call fetchCall) error     { return handOver(b.fetches, call) }
func (b *scriptedBroker) Session(call sessionCall) error { return handOver(b.sessions, call) }

func (b *scriptedBroker) WatchCluster(request *pb.WatchClusterRequest, call pb.MetadataService_WatchClusterServer) error {
	if b.watchBroken.Load() {
		<-b.resumeWatch
	}
	id := uint32(1)
	err := call.Send(&pb.WatchClusterResponse{
		Complete: true,
		History:  []byte("h"),
		Diverged: b.watchBroken.Load() && string(request.History) == "h",
		Nodes:    []*pb.Node{{NodeId: id, Host: b.host, Port: uint32(b.address.Port), Roles: []pb.NodeRole{pb.NodeRole_NODE_ROLE_BROKER}}},
		Topics:   []*pb.Topic{{Name: "t", TopicId: testTopicID, Partitions: []*pb.Partition{{LeaderId: &id}, {Partition: 1, LeaderId: &id}}}},
	})
	for err == nil {
		select {
		case change := <-b.changes:
			err = call.Send(change)
		case <-call.Context().Done():
			return nil
		case <-b.breakWatch:
			return nil
		}
	}
	return err
}

// recreateTopic gives "t" another id and a single partition, and waits until the client knows that.
func (b *scriptedBroker) recreateTopic(t *testing.T, c *Client) {
	b.replaceTopic(t, c, &pb.Topic{Partitions: []*pb.Partition{{LeaderId: proto.Uint32(1)}}})
}

func (b *scriptedBroker) replaceTopic(t *testing.T, c *Client, topic *pb.Topic) {
	topic.Name, topic.TopicId = "t", []byte("fedcba9876543210")
	b.changes <- &pb.WatchClusterResponse{Version: 1, RemovedTopicIds: [][]byte{testTopicID}, Topics: []*pb.Topic{topic}}
	equal(t, c.cluster.await(t.Context(), func(v *view) bool { return v.version == 1 }), nil)
}

// restore breaks the client's watch. The next watch reports a restore once report is called.
func (b *scriptedBroker) restore(t *testing.T, c *Client) (report func()) {
	b.watchBroken.Store(true)
	b.breakWatch <- struct{}{}
	equal(t, c.cluster.await(t.Context(), func(v *view) bool { return v.stale }), nil)
	return func() { close(b.resumeWatch) }
}

func (b *scriptedBroker) AllocateProducerId(context.Context, *pb.AllocateProducerIdRequest) (*pb.AllocateProducerIdResponse, error) {
	return &pb.AllocateProducerIdResponse{ProducerId: b.producerID.Add(1), ProducerEpoch: epochMax - 1}, nil
}

func (b *scriptedBroker) FetchOffsets(context.Context, *pb.FetchOffsetsRequest) (*pb.FetchOffsetsResponse, error) {
	if b.newGroup.Load() {
		return new(pb.FetchOffsetsResponse), nil
	}
	return &pb.FetchOffsetsResponse{Offsets: []*pb.CommittedOffset{{TopicId: testTopicID}}}, nil
}

func (b *scriptedBroker) ListOffsets(_ context.Context, request *pb.ListOffsetsRequest) (*pb.ListOffsetsResponse, error) {
	if len(request.Queries) > 10_000 {
		return nil, status.Error(codes.InvalidArgument, "too many queries")
	}
	var response pb.ListOffsetsResponse
	fails := b.failingLookups.Add(-1) >= 0
	for _, query := range request.Queries {
		answer := &pb.OffsetAnswer{Offset: new(listedOffset + b.appended.Load())}
		if fails {
			answer = &pb.OffsetAnswer{Error: pb.ErrorReason_ERROR_REASON_NOT_LEADER}
		} else if query.Position.GetEarliest() {
			answer.Offset = proto.Uint64(0)
		} else if query.Position.GetTimestampMs() > 0 {
			answer.Offset = nil
			b.appended.Add(1)
		}
		response.Answers = append(response.Answers, answer)
	}
	return &response, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func failsWith(t *testing.T, err error, reason string) (e *Error) {
	t.Helper()
	if !errors.As(err, &e) || e.Reason != reason {
		t.Fatalf("got %v, want %s", err, reason)
	}
	return e
}

func inBackground(action func() error) chan error {
	done := make(chan error, 1)
	go func() { done <- action() }()
	return done
}

func cancelled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

// briefly is for calls that would wait for ever.
func briefly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}
