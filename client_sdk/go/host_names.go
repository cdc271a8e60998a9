package millstream

// This file holds what a client does when a host name leads to the wrong node: its DNS record is
// outdated, or the first of its addresses does not work. Only a new connection resolves it again.

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// A new leader learns of its role within this time. Also the least time between two reconnects.
	wrongNodePatience = time.Second
	// The part of a connection attempt that is spent on the addresses that have not failed.
	otherAddressesTimeout = 2 * time.Second
)

// What a broker responds for a partition that it does not lead.
var wrongNodeReasons = []string{"NOT_LEADER", "UNKNOWN_TOPIC", "UNKNOWN_PARTITION", "UNKNOWN_LEADER_EPOCH"}

// dialer connects to one host name, and prefers the IP addresses that have not failed.
type dialer struct {
	mu sync.Mutex
	// The IP address and port of the last connection, and those of the connections that failed.
	current string
	failed  []string
}

func (d *dialer) dial(ctx context.Context, resolver *net.Resolver, address string) (conn net.Conn, err error) {
	d.mu.Lock()
	failed := slices.Clone(d.failed)
	d.mu.Unlock()
	if len(failed) > 0 {
		others := net.Dialer{Resolver: resolver, Timeout: otherAddressesTimeout, Control: func(_, ip string, _ syscall.RawConn) error {
			if slices.Contains(failed, ip) {
				return errors.New("this address has failed")
			}
			return nil
		}}
		conn, err = others.DialContext(ctx, "tcp", address)
	}
	exhausted := err != nil
	if conn == nil {
		conn, err = (&net.Dialer{Resolver: resolver}).DialContext(ctx, "tcp", address)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if exhausted {
		d.failed = nil
	}
	if err == nil {
		d.current = conn.RemoteAddr().String()
	}
	return conn, err
}

func (d *dialer) avoidCurrent() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current != "" && !slices.Contains(d.failed, d.current) {
		d.failed = append(d.failed, d.current)
	}
}

// checkRoute reconnects if the node at a leader's address keeps denying that it is the leader.
func (c *connections) checkRoute(address string, attempts *retry) {
	if attempts.last != nil && slices.Contains(wrongNodeReasons, attempts.last.Reason) && time.Since(attempts.since) >= wrongNodePatience {
		c.reconnect(address)
	}
}

// callFailed converts the error of a call, and reconnects if the node is not a broker.
func (c *connections) callFailed(address string, err error) *Error {
	e := callError(address, err)
	if e.wrongNode {
		c.reconnect(address)
	}
	return e
}

// reconnect closes the connection to a host name, which cancels its calls.
func (c *connections) reconnect(address string) {
	if host, _, _ := net.SplitHostPort(address); net.ParseIP(host) != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if conn := c.byAddress[address]; conn != nil && time.Since(conn.created) >= wrongNodePatience {
		c.dialers[address].avoidCurrent()
		c.disconnect(address)
	}
}
