package millstream

import (
	"context"
	"sync"

	"google.golang.org/grpc"
)

// stream is a two-way call on which sending never blocks. It is guarded by the lock of its owner,
// who also bounds what is sent.
type stream struct {
	address   string
	connected bool
	outbox    []any
	wake      bell
	// After close no callback runs any more.
	close context.CancelFunc
}

func (s *stream) send(message any) {
	s.outbox = append(s.outbox, message)
	s.wake.ring()
}

// openStream starts a call in the background. The callbacks run with mu held. The owner's bell
// rings when the stream is connected, and when it has ended.
func openStream[Response any](
	c *cluster, address, method string, mu *sync.Mutex, owner bell, received func(*Response), ended func(*Error),
) *stream {
	ctx, cancel := context.WithCancel(c.life)
	s := &stream{address: address, wake: newBell(), close: cancel}
	unlessClosed := func(action func()) {
		mu.Lock()
		defer mu.Unlock()
		if ctx.Err() == nil {
			action()
		}
	}
	read := func() error {
		conn, err := c.connect(address)
		if err != nil {
			return err
		}
		call, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
		if err != nil {
			return err
		}
		c.goroutines.Go(func() { s.write(ctx, call, mu) })
		unlessClosed(func() { s.connected = true })
		owner.ring()
		for {
			response := new(Response)
			if err := call.RecvMsg(response); err != nil {
				return err
			}
			unlessClosed(func() { received(response) })
		}
	}
	c.goroutines.Go(func() {
		defer cancel()
		err := c.callFailed(address, read())
		unlessClosed(func() { ended(err) })
		owner.ring()
	})
	return s
}

func (s *stream) write(ctx context.Context, call grpc.ClientStream, mu *sync.Mutex) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		mu.Lock()
		messages := s.outbox
		s.outbox = nil
		mu.Unlock()
		for _, message := range messages {
			if call.SendMsg(message) != nil {
				return // the reader learns why
			}
		}
	}
}
