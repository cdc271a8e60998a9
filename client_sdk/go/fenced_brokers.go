package millstream

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// The client watches two brokers to learn when the cluster fences a broker. A frozen broker keeps
// its connections open. If the client gets its metadata from that broker, it would never learn that
// the broker was fenced. With two watches, at least one is on another broker. Idle watches send no
// data.
const (
	fenceWatchCount   = 2
	fenceWatchBackoff = time.Second
)

func (c *cluster) keepFenceWatchOpen() {
	for c.await(c.life, func(v *view) bool { return len(v.addresses) >= fenceWatchCount }) == nil {
		addresses := slices.Collect(maps.Values(c.view.Load().addresses))
		for _, i := range rand.Perm(len(addresses)) {
			if _, taken := c.fenceWatches.LoadOrStore(addresses[i], true); !taken {
				c.watchForFencedBrokers(addresses[i])
				c.fenceWatches.Delete(addresses[i])
				break
			}
		}
		select {
		case <-time.After(fenceWatchBackoff):
		case <-c.life.Done():
			return
		}
	}
}

// watchForFencedBrokers returns when its call fails. It does not report the error, because the
// client's other calls do.
func (c *cluster) watchForFencedBrokers(address string) {
	ctx, cancel := context.WithCancel(c.life)
	defer cancel()
	conn, err := c.connect(address)
	if err != nil {
		return
	}
	call, err := pb.NewMetadataServiceClient(conn).WatchCluster(ctx, new(pb.WatchClusterRequest))
	if err != nil {
		return
	}
	for change, err := call.Recv(); err == nil; change, err = call.Recv() {
		others, newlyFenced := maps.Clone(c.view.Load().addresses), false
		for _, node := range change.Nodes {
			if node.Fenced && slices.Contains(node.Roles, pb.NodeRole_NODE_ROLE_BROKER) {
				newlyFenced = newlyFenced || others[node.NodeId] != "" || !change.Complete
				delete(others, node.NodeId)
			}
		}
		if newlyFenced && len(others) > 0 {
			c.keepOnly(slices.Collect(maps.Values(others)))
		}
	}
}

// keepOnly cancels the calls to all other addresses. It also stops using the bootstrap addresses,
// because one of them may be an alias of the fenced broker.
func (c *cluster) keepOnly(live []string) {
	c.bootstrapAside.Store(true)
	c.mu.Lock()
	if !slices.Contains(live, c.preferred) {
		c.preferred = live[rand.N(len(live))]
	}
	c.mu.Unlock()
	c.disconnectExcept(live)
}
