package millstream

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
	"google.golang.org/grpc"

	pb "millstream.dev/sdk/go/millstream/v1"
)

const brokerName = "broker.test."

var (
	rightIP = net.IPv4(127, 0, 0, 1)
	wrongIP = net.IPv6loopback
)

// nameServer resolves brokerName in memory. No other name exists.
type nameServer struct{ addresses atomic.Pointer[[]net.IP] }

func (n *nameServer) set(addresses ...net.IP) { n.addresses.Store(&addresses) }

func (n *nameServer) serve(conn net.Conn) {
	defer conn.Close()
	var size uint16
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	var message dnsmessage.Message
	if message.Unpack(must(io.ReadAll(io.LimitReader(conn, int64(size))))) != nil {
		return
	}
	question := message.Questions[0]
	message.Response, message.Authoritative, message.Additionals = true, true, nil
	header := dnsmessage.ResourceHeader{Name: question.Name, Class: question.Class}
	for _, ip := range *n.addresses.Load() {
		switch {
		case question.Name.String() != brokerName:
			message.RCode = dnsmessage.RCodeNameError
		case question.Type == dnsmessage.TypeA && ip.To4() != nil:
			message.Answers = append(message.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: [4]byte(ip.To4())}})
		case question.Type == dnsmessage.TypeAAAA && ip.To4() == nil:
			message.Answers = append(message.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: [16]byte(ip)}})
		}
	}
	data := must(message.Pack())
	conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(data))), data...))
}

func (n *nameServer) client(t *testing.T, addrs []string, options ...Option) *Client {
	resolver := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go n.serve(far)
		return near, nil
	}}
	options = append(options, WithLogger(slog.New(slog.DiscardHandler)), func(s *settings) { s.resolver = resolver })
	return closeAfter(t, must(New(t.Context(), addrs, options...)))
}

// twoHosts starts the broker that has the name, and listens on the same port of another IP address.
// Resolvers return that address first.
func twoHosts(t *testing.T) (right *scriptedBroker, wrong net.Listener, names *nameServer) {
	for {
		wrong, err := net.ListenTCP("tcp", &net.TCPAddr{IP: wrongIP})
		if err != nil {
			t.Skip("this machine has no IPv6 loopback address")
		}
		t.Cleanup(func() { wrong.Close() })
		if listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: rightIP, Port: wrong.Addr().(*net.TCPAddr).Port}); err == nil {
			return startBrokerAt(t, listener, brokerName), wrong, new(nameServer)
		}
	}
}

func serveNothing(t *testing.T, listener net.Listener) {
	server := grpc.NewServer()
	go server.Serve(listener)
	t.Cleanup(server.Stop)
}

func TestProducerLeavesTheBrokerOfAnOutdatedDNSRecord(t *testing.T) {
	right, listener, names := twoHosts(t)
	wrong := startBrokerAt(t, listener, brokerName)
	names.set(wrongIP)
	receipt := sendOne(t, names.client(t, []string{right.address.String()}), 0)
	call := <-wrong.produces
	names.set(rightIP)
	for request, err := call.Recv(); err == nil; request, err = call.Recv() {
		call.Send(&pb.ProduceResponse{Results: []*pb.ProduceResult{
			{CorrelationId: request.CorrelationId, TopicId: testTopicID, Error: pb.ErrorReason_ERROR_REASON_NOT_LEADER},
		}})
	}
	expectBatch(t, <-right.produces, 1, 0, 0)("")
	equal(t, errorOf(receipt.Wait(t.Context())), nil)
}

func TestConsumerLeavesTheBrokerOfAnOutdatedDNSRecord(t *testing.T) {
	right, listener, names := twoHosts(t)
	wrong := startBrokerAt(t, listener, brokerName)
	names.set(wrongIP)
	go names.client(t, []string{right.address.String()}, WithTopics("t")).Poll(t.Context())
	call := <-wrong.fetches
	names.set(rightIP)
	for request, err := call.Recv(); err == nil; request, err = call.Recv() {
		for _, p := range request.Positions {
			call.Send(&pb.FetchResponse{Partitions: []*pb.FetchedPartition{{Token: p.Token, Error: pb.ErrorReason_ERROR_REASON_NOT_LEADER}}})
		}
	}
	s := script{broker: right}
	equal(t, s.acceptFetch(), listedOffset)
}

func TestRecordsSurviveAnAddressThatIsNotABroker(t *testing.T) {
	right, listener, names := twoHosts(t)
	serveNothing(t, listener)
	names.set(wrongIP, rightIP)
	receipt := sendOne(t, names.client(t, []string{right.address.String()}), 0)
	expectBatch(t, <-right.produces, 1, 0, 0)("")
	equal(t, errorOf(receipt.Wait(t.Context())), nil)
}

func TestNewTriesTheOtherAddressesOfABootstrapName(t *testing.T) {
	right, listener, names := twoHosts(t)
	go func() { // like a load balancer without a backend
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			conn.Close()
		}
	}()
	names.set(wrongIP, rightIP)
	c := names.client(t, []string{fmt.Sprint(brokerName, ":", right.address.Port)})
	equal(t, len(c.cluster.view.Load().addresses), 1)
}

func TestBootstrapNameThatDoesNotResolveIsSkipped(t *testing.T) {
	b, names := startBroker(t), new(nameServer)
	names.set(rightIP)
	for range 8 { // the first address is chosen at random
		c := names.client(t, []string{"gone.test.:9092", b.address.String()})
		equal(t, len(c.cluster.view.Load().addresses), 1)
	}
}

func TestIPv6AddressMayHaveAZone(t *testing.T) {
	_, listener, _ := twoHosts(t)
	for _, one := range must(net.Interfaces()) {
		if one.Flags&net.FlagLoopback != 0 {
			b := startBrokerAt(t, listener, "::1%"+one.Name)
			sendOne(t, b.client(t), 0)
			expectBatch(t, <-b.produces, 1, 0, 0)
			return
		}
	}
}
